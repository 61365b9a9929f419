package history

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

// block is a run of encoded entries, and one value in the database.
//
// Each entry is stored as a record with its basic fields, which records of each node's work and one with details may precede. Every
// record has the same layout: a time and 11 numbers as varints, then 5 texts, each after its length. JSON would be several times
// larger, and every chart decodes all entries. A different layout would need a new bucket.
type block struct {
	newest int64 // the latest arrival, in Unix milliseconds
	data   []byte
}

// fields points to the fields of an entry that one record stores after its time. A nil is an unused position, and is stored as a zero.
type fields struct {
	numbers [11]*int64
	texts   [5]*string
}

// basicFields returns the fields of the record that every entry has.
func basicFields(e *api.HistoryEntry) fields {
	return fields{
		numbers: [...]*int64{
			&e.Status, &e.PromptTokens, &e.OutputTokens, &e.Context, &e.Loads,
			&e.QueueMS, &e.LoadMS, &e.PromptMS, &e.GenerateMS, &e.FirstTokenMS, &e.TotalMS,
		},
		texts: [...]*string{&e.User, &e.Client, &e.Model, &e.Node, &e.Result},
	}
}

// detailFields returns the fields of the optional record, which files of 0.5.0 lack. It has detailsMark in place of a time.
func detailFields(e *api.HistoryEntry) fields {
	return fields{
		numbers: [11]*int64{
			&e.Resumes, &e.WakeMS, &e.CPUPercent, &e.Pauses,
			&e.Gains.LongPrompts, &e.Gains.Failovers, &e.Gains.OtherNodes, &e.Gains.SavedTokens,
		},
		texts: [5]*string{&e.Engine, &e.Why, &e.FailedNode, &e.TimedBy, &e.EntryNode},
	}
}

// workFields returns the fields of a record of one node's work. It has workMark in place of a time.
func workFields(w *api.NodeWork) fields {
	return fields{numbers: [11]*int64{&w.PromptTokens, &w.OutputTokens, &w.GenerateMS}, texts: [5]*string{&w.Node}}
}

// These timestamps lie thousands of years in the past. They mark the optional records in the stored files.
const (
	detailsMark = -1 << 47
	workMark    = detailsMark + 1
)

func (b *block) add(e *api.HistoryEntry) {
	b.newest = max(b.newest, e.At.UnixMilli())
	for i := range e.Work {
		b.data = workFields(&e.Work[i]).appendTo(b.data, workMark)
	}
	if extra := detailFields(e); !extra.empty() {
		b.data = extra.appendTo(b.data, detailsMark)
	}
	b.data = basicFields(e).appendTo(b.data, e.At.UnixMilli())
}

func (f fields) empty() bool {
	hasNumber := slices.ContainsFunc(f.numbers[:], func(n *int64) bool { return valueOrZero(n) != 0 })
	hasText := slices.ContainsFunc(f.texts[:], func(text *string) bool { return valueOrZero(text) != "" })
	return !hasNumber && !hasText
}

// appendTo appends the record to data, with the time at.
func (f fields) appendTo(data []byte, at int64) []byte {
	data = binary.AppendVarint(data, at)
	for _, n := range f.numbers {
		data = binary.AppendVarint(data, valueOrZero(n))
	}
	for _, text := range f.texts {
		data = binary.AppendVarint(data, int64(len(valueOrZero(text))))
		data = append(data, valueOrZero(text)...)
	}
	return data
}

func valueOrZero[T any](field *T) (v T) {
	if field != nil {
		v = *field
	}
	return v
}

// decode visits the entries of a block. It reuses the entry, whose texts share the memory of the whole block.
func decode(data []byte, visit func(*api.HistoryEntry)) {
	// Slicing all texts from one string saves an allocation for each.
	text := string(data)
	offset := 0
	readVarint := func() int64 {
		n, width := binary.Varint(data[offset:])
		// Even a malformed number must advance the offset.
		offset += max(width, 1)
		return n
	}

	readRecord := func(f *fields) {
		for _, field := range f.numbers {
			n := readVarint()
			if field != nil {
				*field = n
			}
		}
		for _, field := range f.texts {
			length := int(readVarint())
			if field != nil {
				*field = text[offset : offset+length]
			}
			offset += length
		}
	}

	// All kinds of records are read into e. The basic one completes the entry.
	var e api.HistoryEntry
	basic := basicFields(&e)
	extra := detailFields(&e)
	for offset < len(data) {
		switch arrival := readVarint(); arrival {
		case workMark:
			var part api.NodeWork
			readRecord(new(workFields(&part)))
			e.Work = append(e.Work, part)
		case detailsMark:
			readRecord(&extra)
		default:
			e.At = time.UnixMilli(arrival).UTC()
			readRecord(&basic)
			visit(&e)
			e = api.HistoryEntry{}
		}
	}
}

// timeKey returns the prefix of a block's database key, which sorts the blocks by their newest entry.
func timeKey(milliseconds int64) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(max(0, milliseconds)))
}

// checksum returns the suffix of a block's database key. It is needed because bbolt has no checksums for values.
func checksum(data []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(data))
}
