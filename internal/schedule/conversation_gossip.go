package schedule

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"
)

// A gateway tells the others about its conversations in notes, which follow its report on slots (report.go). A note has digests and
// sizes, but no text. An idle gateway sends none. A lost note only makes estimates worse.
//
// A home is the engine and model that hold a conversation's KV cache (home.go). The tip and the stem are digests of its newest prompt,
// with and without the last messages.
//
// The notes begin with the speeds of four homes: 4 bytes for the home's id, 1 for prefill and 1 for generation.
// Each note then has, at these offsets:
//
//	 0  id of the home       16  bytes of the prompt    22  turns, with busyBit
//	 4  id                   18  shared bytes           23  size of the home's cache
//	 8  tip                  20  growth
//	12  stem                 21  pause

const (
	// notesBegin is the entry after which all bytes are notes. Readers of the other entries find no name that they know in them.
	notesBegin = "\xffturns"
	noteSize   = 4 * entrySize
	speedsSize = 4 * entrySize
	// busyBit says that a turn of the conversation is running.
	busyBit = 1 << 7
	// maxTurns is the greatest number of turns that fits into a note, because the next bit is reserved.
	// Beyond it, the number wraps around to turnsWrap.
	maxTurns  = 1<<6 - 1
	turnsWrap = 32

	// maxNoteDelay is how long a note may wait for the next heartbeat.
	maxNoteDelay = time.Second
	// repeatNoteFor is how long heartbeats repeat the end of a turn.
	repeatNoteFor = 2500 * time.Millisecond
	// busyFor is how long a turn counts as running after the last note that says so.
	busyFor = 10 * time.Second
	// maxToReport is the number of changed conversations that wait for room in a heartbeat.
	maxToReport = 32
	// maxHomes bounds the homes that are only known from notes.
	maxHomes = 4096
)

// The offsets of the fields in a note.
const (
	noteHomeID    = 0
	noteID        = 4
	noteTip       = 8
	noteStem      = 12
	noteBytes     = 16
	noteShared    = 18
	noteGrowth    = 20
	noteTurnPause = 21
	noteTurns     = 22
	noteCacheSize = 23
)

var wireOrder = binary.BigEndian

// scale packs a positive number into one byte, logarithmically, in steps of 9 %. The byte 0 stands for 0, and the byte 1 for the value
// of the scale itself.
type scale float64

const (
	secondsScale scale = 1e-6
	bytesScale   scale = 16
)

// stepsPerDoubling is the resolution of a scale.
const stepsPerDoubling = 8

func (least scale) pack(value float64) byte {
	if value <= 0 {
		return 0
	}
	steps := math.Round(stepsPerDoubling * math.Log2(value/float64(least)))
	return byte(min(max(steps+1, 1), math.MaxUint8))
}

func (least scale) unpack(b byte) float64 {
	if b == 0 {
		return 0
	}
	return float64(least) * math.Exp2(float64(b-1)/stepsPerDoubling)
}

// promptUnit is the unit of a prompt's size in a note, in bytes.
const promptUnit = 128

// queueNote puts a conversation of this gateway first among those that the next heartbeats report.
func (all *conversations) queueNote(c *conversation, now time.Time) {
	c.changedAt = now
	all.toReport = slices.DeleteFunc(all.toReport, func(other *conversation) bool { return other == c })
	older := all.toReport[:min(len(all.toReport), maxToReport-1)]
	all.toReport = slices.Insert(older, 0, c)
}

// shareSpeed makes the next heartbeats report a measured speed, so that not every gateway has to try every engine.
func (all *conversations) shareSpeed(h *home, now time.Time) {
	all.measuredAt = now
	if !slices.Contains(all.measured, h) {
		older := all.measured[:min(len(all.measured), maxToReport-1)]
		all.measured = slices.Insert(older, 0, h)
	}
}

// appendNotes fills the rest of a report with notes.
func (all *conversations) appendNotes(report []byte, now time.Time) []byte {
	all.toReport = slices.DeleteFunc(all.toReport, func(c *conversation) bool {
		repeatedEnough := c.requests == 0 && now.Sub(c.changedAt) > repeatNoteFor
		return !c.own || c.home == nil || repeatedEnough
	})

	room := (maxEntries*entrySize - len(report) - len(notesBegin) - speedsSize) / noteSize
	nothingNew := len(all.toReport) == 0 && now.Sub(all.measuredAt) > repeatNoteFor
	if nothingNew || room <= 0 {
		return report
	}

	report = append(report, notesBegin...)
	report = all.appendSpeeds(report, now)
	for _, c := range all.toReport[:min(room, len(all.toReport))] {
		report = c.appendNote(report, now)
	}
	return report
}

// appendSpeeds appends the usual speeds that this gateway has measured. If it knows many homes, they take turns.
func (all *conversations) appendSpeeds(b []byte, now time.Time) []byte {
	const count = speedsSize / entrySize
	if len(all.measured) == 0 {
		return append(b, make([]byte, speedsSize)...)
	}

	// Each second continues with the next homes.
	first := now.Unix() * count
	for i := range count {
		h := all.measured[(first+int64(i))%int64(len(all.measured))]
		b = wireOrder.AppendUint32(b, h.id)
		b = append(b, secondsScale.pack(h.stats.prefill), secondsScale.pack(h.stats.tokenGap))
	}
	return b
}

func (c *conversation) appendNote(b []byte, now time.Time) []byte {
	h := c.home
	for _, n := range [...]uint32{h.id, c.id, c.tip, c.stem} {
		b = wireOrder.AppendUint32(b, n)
	}
	for _, bytes := range [...]int{c.bytes, c.shared} {
		b = wireOrder.AppendUint16(b, uint16(min(bytes/promptUnit, math.MaxUint16)))
	}

	state := byte(c.turns)
	if c.turns > maxTurns {
		state = byte(turnsWrap + c.turns%turnsWrap)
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

// applyNotes records the notes of another gateway.
func (s *Scheduler) applyNotes(notes string, now time.Time) {
	if len(notes) < speedsSize {
		return
	}

	all := &s.conversations
	b := []byte(notes)
	for entry := range slices.Chunk(b[:speedsSize], entrySize) {
		if h := all.homes[wireOrder.Uint32(entry)]; h != nil && h.stats != nil {
			s.mergeSpeed(h.stats, speed{prefill: secondsScale.unpack(entry[4]), tokenGap: secondsScale.unpack(entry[5])})
		}
	}

	// The notes are read from the end, so that the oldest change comes first.
	b = b[speedsSize:]
	for end := len(b) / noteSize * noteSize; end > 0; end -= noteSize {
		all.applyNote(b[end-noteSize:end], now)
	}
}

// applyNote updates a conversation from another gateway's note, unless this gateway knows better.
func (all *conversations) applyNote(note []byte, now time.Time) {
	homeID := wireOrder.Uint32(note[noteHomeID:])
	id := wireOrder.Uint32(note[noteID:])
	turns := int(note[noteTurns] & maxTurns)
	invalid := homeID == 0 || id == 0 || turns == 0
	tooManyHomes := all.homes[homeID] == nil && len(all.homes) >= maxHomes
	if invalid || tooManyHomes {
		return
	}

	h := all.homeByID(homeID)
	c := all.byID[id]
	if c == nil {
		c = all.add(id, now)
	}
	if c == nil {
		// There is no room for another conversation.
		return
	}

	turns = unwrapTurns(turns, c.turns)
	outdated := turns < c.turns
	knownFirstHand := turns == c.turns && c.own
	if outdated || knownFirstHand {
		return
	}

	isNewTurn := turns > c.turns
	if isNewTurn && c.home != nil && c.isBusy(now) {
		// The last turn has ended, although no note has reported that.
		c.home.touch(c)
	}
	if isNewTurn || c.home != h {
		c.adoptNote(note, turns)
		c.moveTo(h)
	}
	if isNewTurn && turns > 1 {
		all.continuedAt = now
	}

	turnIsRunning := note[noteTurns]&busyBit != 0
	switch {
	case turnIsRunning:
		c.busyUntil = now.Add(busyFor)
		c.idleSince = now.Add(busyFor)
	case isNewTurn || c.isBusy(now):
		// This is the first note about the end of the turn.
		c.busyUntil = time.Time{}
		c.idleSince = now
		c.processedBy = h
		c.processed = c.bytes
		h.touch(c)
		h.mergeSize(bytesScale.unpack(note[noteCacheSize]), now)
	}
}

// unwrapTurns returns the number of turns that a note stands for. The number in the note may have wrapped around, so the result is
// the one nearest to the known number among all that give this note.
func unwrapTurns(noted, known int) int {
	if known < turnsWrap || noted < turnsWrap {
		return noted
	}

	// The difference is taken modulo turnsWrap, and lies between -turnsWrap/2 and turnsWrap/2.
	ahead := (noted-known%turnsWrap+turnsWrap/2)%turnsWrap - turnsWrap/2
	return known + ahead
}

// adoptNote replaces what is known about the conversation's newest prompt by what another gateway's note says.
func (c *conversation) adoptNote(note []byte, turns int) {
	c.marks = marks{tip: wireOrder.Uint32(note[noteTip:]), stem: wireOrder.Uint32(note[noteStem:])}
	c.head = cmp.Or(c.head, c.stem)
	c.bytes = int(wireOrder.Uint16(note[noteBytes:])) * promptUnit
	c.growth = bytesScale.unpack(note[noteGrowth])
	c.shared = max(c.shared, int(wireOrder.Uint16(note[noteShared:]))*promptUnit)
	c.turns = turns
	c.cached = c.bytes
	c.pause = secondsScale.unpack(note[noteTurnPause])
	c.own = false
	c.caller = ""
	c.why = ""
}
