package history

import (
	"encoding/binary"
	"hash/crc32"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

// block is a run of encoded entries, and one value in the database. Entries are varints and texts with a length, because
// JSON would be several times larger, and every chart decodes all of them. Another layout needs another bucket.
type block struct {
	newest int64 // the latest arrival, in Unix milliseconds
	data   []byte
}

func texts(e *api.HistoryEntry) [5]*string {
	return [...]*string{&e.User, &e.Client, &e.Model, &e.Node, &e.Result}
}

func numbers(e *api.HistoryEntry) [11]*int64 {
	return [...]*int64{&e.Status, &e.PromptTokens, &e.OutputTokens, &e.Context, &e.Loads,
		&e.QueueMS, &e.LoadMS, &e.PromptMS, &e.GenerateMS, &e.FirstTokenMS, &e.TotalMS}
}

func (b *block) add(e *api.HistoryEntry) {
	b.newest = max(b.newest, e.At.UnixMilli())
	data := binary.AppendVarint(b.data, e.At.UnixMilli())
	for _, n := range numbers(e) {
		data = binary.AppendVarint(data, *n)
	}
	for _, text := range texts(e) {
		data = binary.AppendVarint(data, int64(len(*text)))
		data = append(data, *text...)
	}
	b.data = data
}

// decode visits the entries of a block. It reuses the entry, whose texts share the memory of the whole block.
func decode(data []byte, visit func(*api.HistoryEntry)) {
	all, at := string(data), 0
	next := func() int64 {
		n, width := binary.Varint(data[at:])
		at += max(width, 1)
		return n
	}
	var e api.HistoryEntry
	for at < len(data) {
		e.At = time.UnixMilli(next()).UTC()
		for _, n := range numbers(&e) {
			*n = next()
		}
		for _, text := range texts(&e) {
			length := int(next())
			*text = all[at : at+length]
			at += length
		}
		visit(&e)
	}
}

// timeKey is the beginning of a key, which sorts the blocks by their newest entry.
func timeKey(milliseconds int64) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(max(0, milliseconds)))
}

// checksum is the end of a key. bbolt has none for values.
func checksum(data []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(data))
}
