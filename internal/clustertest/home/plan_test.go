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
	standby  kind = "standby"  // spends its nights in Windows' Modern Standby
	office   kind = "office"   // is shut down
	laptop   kind = "laptop"   // has a battery, suspends without notice, and travels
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
	kind             kind
	on, games, trips []span
	restarts         []int // of its node
	keepsModel       bool  // its owner keeps a model of their own loaded
	hasAppOpen       bool
}

// plan is what a seed fixes beforehand.
type plan struct {
	seed        uint64
	habits      []habits
	founder     int
	repairAfter time.Duration
	holiday     span
	partitions  []span
	powerCuts   []span // they spare only the laptops
	death       span   // of the NAS
	reboots     []int  // of the NAS
	namesNAS    bool   // the NAS and all other servers are installed with --always-on
}

func drawSpan(random *rand.Rand, from, least, most int) span {
	return span{from, from + least + random.IntN(most-least+1)}
}

func drawPlan(seed uint64) *plan {
	random := rand.New(rand.NewPCG(seed, 0))
	p := &plan{seed: seed, repairAfter: oneOf(random, hour, 3*hour)}
	p.holiday = drawSpan(random, (11+random.IntN(3))*day, 4*day, 7*day)
	for _, k := range drawKinds(random) {
		p.habits = append(p.habits, p.drawHabits(random, k))
	}
	p.founder = random.IntN(len(p.habits))
	for _, midnight := range []int{6 * day, 20 * day, 21 * day}[random.IntN(3):] {
		p.powerCuts = append(p.powerCuts, drawSpan(random, midnight+16+random.IntN(2), 1, 6))
	}
	if !p.hasNAS() {
		return p
	}
	for _, first := range []int{4, 8, 14, 27} {
		p.partitions = append(p.partitions, drawSpan(random, first*day+random.IntN(day), 1, 8))
	}
	p.death = drawSpan(random, 23*day+random.IntN(day), 2*day, 2*day)
	p.reboots = []int{7*day + random.IntN(day), 19*day + random.IntN(day)}
	p.namesNAS = random.IntN(2) == 0
	return p
}

func drawKinds(random *rand.Rand) []kind {
	switch random.IntN(10) {
	case 0:
		return []kind{oneOf(random, desktop, standby, office, laptop)}
	case 1, 2:
		return []kind{oneOf(random, office, office, desktop, standby), oneOf(random, laptop, laptop, office, desktop)}
	}
	kinds := []kind{server}
	for range oneOf(random, 1, 2, 2, 2, 3, 4) {
		kinds = append(kinds, oneOf(random, desktop, desktop, standby, office, laptop, laptop, wakeable, wakeable, server))
	}
	return kinds
}

func (p *plan) drawHabits(random *rand.Rand, k kind) habits {
	h := habits{kind: k, keepsModel: k != server && random.IntN(2) == 0, hasAppOpen: random.IntN(2) == 0}
	usual := oneOf(random, 9, 15, 15)
	for midnight := 0; midnight < month; midnight += day {
		isLearned := midnight > learning
		if p.holiday.has(midnight) || (isLearned && random.IntN(10) == 0) {
			continue
		}
		on := span{midnight + usual + random.IntN(2), midnight + 22 + random.IntN(3)}
		switch n := random.IntN(9); {
		case n < 2 && k == desktop:
			h.games = append(h.games, drawSpan(random, midnight+17, 2, 5))
		case n == 2 && k == desktop && isLearned: // long enough to free the VRAM
			on = span{midnight + 6, midnight + 24}
			h.games = append(h.games, span{midnight + 9, midnight + 23})
		case n < 4 && k == laptop && midnight > 0:
			on.from = midnight + 6 + random.IntN(3)
			h.trips = append(h.trips, span{midnight + 8, midnight + 17})
		}
		h.on = append(h.on, on)
		if midnight > 0 && random.IntN(6) == 0 {
			h.restarts = append(h.restarts, on.from+1+random.IntN(5))
		}
	}
	return h
}

func (p *plan) hasNAS() bool { return p.habits[0].kind == server }

// knownFrom returns the hour from which the cluster must know which machines stay on.
func (p *plan) knownFrom() int {
	if p.namesNAS {
		return installedAt
	}
	return learning
}

func (p *plan) name(index int) string {
	if index == 0 && p.hasNAS() {
		return "nas"
	}
	return fmt.Sprint(p.habits[index].kind, "-", index)
}

func (p *plan) String() string {
	var names []string
	for i := range p.habits {
		names = append(names, p.name(i))
	}
	return fmt.Sprintf("machines: %s; founder: %s; --always-on: %v; repair_after: %v\n"+
		"holiday: %v; death of the NAS: %v\npartitions: %q\npower cuts: %q",
		strings.Join(names, ", "), p.name(p.founder), p.namesNAS, p.repairAfter, p.holiday, p.death, p.partitions, p.powerCuts)
}

func oneOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }
