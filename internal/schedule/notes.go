package schedule

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"
)

// A gateway tells the others of its conversations in notes, at the end of its report on slots (report.go). A note has digests and sizes,
// and no text. An idle gateway sends none. A lost note only makes estimates worse.
//
// First come the speeds of four homes: 4 bytes for the place, 1 for prefill and 1 for gap. Each note then has, at these offsets:
//
//	 0  place of the home    16  bytes of the prompt    22  turns, with busyBit
//	 4  id                   18  shared bytes           23  size of the home's cache
//	 8  tip                  20  growth
//	12  stem                 21  pause

const (
	// notesBegin is the entry after which all bytes are notes. Older versions find no name that they know in them.
	notesBegin = "\xffturns"
	noteSize   = 4 * entrySize
	speedsSize = 4 * entrySize
	busyBit    = 1 << 7
	maxTurns   = 1<<6 - 1 // in a note; the count then goes on with firstLap. Older versions use the next bit.
	firstLap   = 32

	// toldWithin is how long a note may wait for the next heartbeat.
	toldWithin = time.Second
	// toldFor is how long heartbeats repeat the end of a turn.
	toldFor = 2500 * time.Millisecond
	// busyFor is how long a turn counts as running after the last note that says so.
	busyFor = 10 * time.Second
	// maxFresh is the number of changed conversations that wait for room in a heartbeat.
	maxFresh = 32
	// maxHomes bounds the homes that are only known from notes.
	maxHomes = 4096
)

var wireOrder = binary.BigEndian

// scale packs a positive number into one byte, in steps of 9 %. Its value is the number that 1 stands for. 0 stands for 0.
type scale float64

const (
	secondsScale scale = 1e-6
	bytesScale   scale = 16
)

func (least scale) pack(value float64) byte {
	if value <= 0 {
		return 0
	}
	return byte(min(max(math.Round(8*math.Log2(value/float64(least)))+1, 1), math.MaxUint8))
}

func (least scale) unpack(b byte) float64 {
	if b == 0 {
		return 0
	}
	return float64(least) * math.Exp2(float64(b-1)/8)
}

// promptUnit is the unit of a prompt's size in a note, in bytes.
const promptUnit = 128

// noteChange has the next heartbeats tell of an own conversation.
func (all *conversations) noteChange(c *conversation, now time.Time) {
	c.changedAt = now
	all.fresh = slices.DeleteFunc(all.fresh, func(other *conversation) bool { return other == c })
	all.fresh = slices.Insert(all.fresh[:min(len(all.fresh), maxFresh-1)], 0, c)
}

// noteSpeed has the next heartbeats tell of a speed, so that not every gateway has to try every engine.
func (all *conversations) noteSpeed(h *home, now time.Time) {
	if all.measuredAt = now; !slices.Contains(all.measured, h) {
		all.measured = slices.Insert(all.measured[:min(len(all.measured), maxFresh-1)], 0, h)
	}
}

// appendNotes fills the rest of a report with notes.
func (all *conversations) appendNotes(report []byte, now time.Time) []byte {
	all.fresh = slices.DeleteFunc(all.fresh, func(c *conversation) bool {
		return !c.own || c.home == nil || c.requests == 0 && now.Sub(c.changedAt) > toldFor
	})
	room := (maxEntries*entrySize - len(report) - len(notesBegin) - speedsSize) / noteSize
	if len(all.fresh) == 0 && now.Sub(all.measuredAt) > toldFor || room <= 0 {
		return report
	}
	report = all.appendSpeeds(append(report, notesBegin...), now)
	for _, c := range all.fresh[:min(room, len(all.fresh))] {
		report = c.appendNote(report, now)
	}
	return report
}

// appendSpeeds appends the usual speeds that this gateway has measured. If it knows many homes, they take turns.
func (all *conversations) appendSpeeds(b []byte, now time.Time) []byte {
	const count = speedsSize / entrySize
	for i := range count {
		if len(all.measured) == 0 {
			return append(b, make([]byte, speedsSize)...)
		}
		h := all.measured[(now.Unix()*count+int64(i))%int64(len(all.measured))]
		b = append(wireOrder.AppendUint32(b, h.place), secondsScale.pack(h.stats.prefill), secondsScale.pack(h.stats.gap))
	}
	return b
}

func (c *conversation) appendNote(b []byte, now time.Time) []byte {
	h := c.home
	for _, n := range [...]uint32{h.place, c.id, c.tip, c.stem} {
		b = wireOrder.AppendUint32(b, n)
	}
	for _, bytes := range [...]int{c.bytes, c.shared} {
		b = wireOrder.AppendUint16(b, uint16(min(bytes/promptUnit, math.MaxUint16)))
	}
	state := byte(c.turns)
	if c.turns > maxTurns {
		state = byte(firstLap + c.turns%firstLap)
	}
	if c.requests > 0 {
		state |= busyBit
	}
	return append(b, bytesScale.pack(c.growth), secondsScale.pack(c.pause), state, bytesScale.pack(h.size(now)))
}

// splitReport returns the two parts of a report.
func splitReport(report string) (slots, notes string) {
	for i := 0; i < len(report); i += entrySize {
		if notes, found := strings.CutPrefix(report[i:], notesBegin); found {
			return report[:i], notes
		}
	}
	return report, ""
}

// hearNotes takes the notes of another gateway.
func (s *Scheduler) hearNotes(notes string, now time.Time) {
	if len(notes) < speedsSize {
		return
	}
	all, b := &s.conversations, []byte(notes)
	for entry := range slices.Chunk(b[:speedsSize], entrySize) {
		if h := all.homes[wireOrder.Uint32(entry)]; h != nil && h.stats != nil {
			s.hearSpeed(h.stats, speed{prefill: secondsScale.unpack(entry[4]), gap: secondsScale.unpack(entry[5])})
		}
	}
	b = b[speedsSize:]
	for end := len(b) / noteSize * noteSize; end > 0; end -= noteSize { // the oldest first
		all.hearNote(b[end-noteSize:end], now)
	}
}

func (all *conversations) hearNote(note []byte, now time.Time) {
	place, id, turns := wireOrder.Uint32(note), wireOrder.Uint32(note[4:]), int(note[22]&maxTurns)
	tooMany := all.homes[place] == nil && len(all.homes) >= maxHomes
	if tooMany || min(place, id) == 0 || turns == 0 {
		return
	}
	h, c := all.homeAt(place), all.byID[id]
	if c == nil {
		if c = all.add(id, now); c == nil {
			return
		}
	}
	if c.turns >= firstLap && turns >= firstLap { // the nearest number that gives this note
		turns = c.turns + (turns-c.turns%firstLap+firstLap/2)%firstLap - firstLap/2
	}
	if turns < c.turns || turns == c.turns && c.own {
		return
	}
	isNew := turns > c.turns
	if isNew && c.home != nil && c.isBusy(now) { // no note has told the end of the last turn
		c.home.use(c)
	}
	if isNew || c.home != h {
		c.marks = marks{tip: wireOrder.Uint32(note[8:]), stem: wireOrder.Uint32(note[12:])}
		c.head = cmp.Or(c.head, c.stem)
		c.bytes, c.growth = int(wireOrder.Uint16(note[16:]))*promptUnit, bytesScale.unpack(note[20])
		c.shared = max(c.shared, int(wireOrder.Uint16(note[18:]))*promptUnit)
		c.turns, c.cached, c.pause = turns, c.bytes, secondsScale.unpack(note[21])
		c.own, c.caller, c.why = false, "", ""
		c.moveTo(h)
	}
	if isNew && turns > 1 {
		all.continuedAt = now
	}
	if busy := note[22]&busyBit != 0; busy {
		c.busyUntil, c.idleSince = now.Add(busyFor), now.Add(busyFor)
	} else if isNew || c.isBusy(now) {
		c.busyUntil, c.idleSince = time.Time{}, now
		c.processedBy, c.processed = h, c.bytes
		h.use(c)
		h.hearSize(bytesScale.unpack(note[23]), now)
	}
}
