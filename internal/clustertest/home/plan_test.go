package home_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// hour is how long an hour of the home takes on the nodes' clock.
const hour = 4 * time.Second

// These count hours.
const (
	day         = 24
	installedAt = 18
	learning    = installedAt + 3*day
	month       = 30 * day
)

// kind is a kind of machine, and the beginning of its name.
type kind string

const (
	server   kind = "server"   // stays on; the first one is the NAS
	desktop  kind = "desktop"  // suspends without notice
	office   kind = "office"   // is shut down
	laptop   kind = "laptop"   // has a battery, and suspends without notice
	wakeable kind = "wakeable" // has sleep.wake, and suspends without notice
)

// span is the hours from one until before another.
type span struct{ from, until int }

func (s span) has(now int) bool { return s.from <= now && now < s.until }

func (s span) String() string { return date(s.from) + " to " + date(s.until) }

func date(now int) string { return fmt.Sprintf("day %d, %02d:00", now/day+1, now%day) }

func during(spans []span, now int) bool {
	return slices.ContainsFunc(spans, func(s span) bool { return s.has(now) })
}

type habits struct {
	kind      kind
	on, games []span
}

// plan is what a seed fixes beforehand.
type plan struct {
	habits      []habits
	founder     int
	repairAfter time.Duration
	holiday     span
	partitions  []span
	outage      span // of the NAS
	reboots     []int
}

func drawPlan(seed uint64) *plan {
	random := rand.New(rand.NewPCG(seed, 0))
	draw := func(from, least, most int) span { return span{from, from + least + random.IntN(most-least+1)} }
	p := &plan{repairAfter: oneOf(random, hour, 3*hour)}
	p.holiday = draw((11+random.IntN(3))*day, 4*day, 7*day)
	for _, first := range []int{4, 8, 14, 26} {
		p.partitions = append(p.partitions, draw(first*day+random.IntN(2*day), 1, 8))
	}
	p.outage = draw((22+random.IntN(3))*day+17, 5, 5)
	p.reboots = []int{7*day + random.IntN(day), 20*day + random.IntN(day)}
	p.habits = []habits{{kind: server}}
	for range oneOf(random, 1, 2, 2, 2, 3, 4) {
		h := habits{kind: oneOf(random, desktop, desktop, desktop, office, laptop, laptop, wakeable, wakeable, server)}
		usual := oneOf(random, 9, 15, 15)
		for midnight := 0; midnight < month; midnight += day {
			if p.holiday.has(midnight) || midnight > learning && random.IntN(10) == 0 {
				continue
			}
			h.on = append(h.on, span{midnight + usual + random.IntN(2), midnight + 22 + random.IntN(3)})
			if h.kind == desktop && random.IntN(3) == 0 {
				h.games = append(h.games, draw(midnight+17, 2, 5))
			}
		}
		p.habits = append(p.habits, h)
	}
	p.founder = random.IntN(len(p.habits))
	return p
}

func (p *plan) name(index int) string {
	if index == 0 {
		return "nas"
	}
	return fmt.Sprint(p.habits[index].kind, "-", index)
}

func (p *plan) String() string {
	var names []string
	for i := range p.habits {
		names = append(names, p.name(i))
	}
	return fmt.Sprintf("machines: %s; founder: %s; repair_after: %v\nholiday: %v; NAS outage: %v\npartitions: %q",
		strings.Join(names, ", "), p.name(p.founder), p.repairAfter, p.holiday, p.outage, p.partitions)
}

func oneOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }
