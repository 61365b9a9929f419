package gateway

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
)

// maxVectorMemory bounds the vectors that a batch keeps in memory, in bytes. The others wait in a file.
const maxVectorMemory = 16 << 20

// vectors keeps the results of a batch of embeddings, as JSON, until all its pieces have finished.
type vectors struct {
	texts  int // how many texts have their vector
	parts  []vectorPart
	memory reservation
	file   tempFile
}

// vectorPart reads the vectors of one piece, from memory or from the file.
type vectorPart struct {
	from int // index of the piece's first text
	*io.SectionReader
}

// add keeps the vectors of some texts: in memory if there is room, and otherwise in the file.
func (v *vectors) add(texts span, list []byte) error {
	var source io.ReaderAt = bytes.NewReader(list)
	var offset int64
	size := int64(len(list))

	inMemory := false
	if v.memory.bytes.Load()+size <= maxVectorMemory {
		inMemory = v.memory.reserve(size) == nil
	}
	if !inMemory {
		offset = v.file.size
		if _, err := v.file.Write(list); err != nil {
			return fmt.Errorf("write embeddings to a temporary file: %w", err)
		}
		source = &v.file
	}

	v.parts = append(v.parts, vectorPart{texts.from, io.NewSectionReader(source, offset, size)})
	v.texts += texts.to - texts.from
	return nil
}

// send sends the client the vectors in the order of their texts, between prefix and suffix.
func (v *vectors) send(x *exchange, prefix, suffix []byte) {
	slices.SortFunc(v.parts, func(a, b vectorPart) int { return cmp.Compare(a.from, b.from) })
	readers := []io.Reader{bytes.NewReader(prefix)}
	size := int64(len(prefix) + len(suffix))
	for _, part := range v.parts {
		readers = append(readers, part)
		size += part.Size()
	}
	readers = append(readers, bytes.NewReader(suffix))
	body := io.MultiReader(readers...)

	x.w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	x.start(http.StatusOK)

	to := x.client()
	buf := getBuffer(false)
	defer putBuffer(buf)
	for {
		n, err := body.Read(*buf)
		if n > 0 {
			if gone := to.write((*buf)[:n], false); gone != nil {
				return
			}
		}
		if err == io.EOF {
			return
		}
		if err != nil {
			// The connection is aborted, so that the client does not mistake a partial response for a complete one.
			x.aborted = true
			x.failure = "read the embeddings from their temporary file: " + err.Error()
			panic(http.ErrAbortHandler)
		}
	}
}

func (v *vectors) close() {
	v.memory.release()
	v.file.close()
}
