package gateway

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
)

const (
	// maxVectorMemory bounds the vectors that a batch keeps in memory, in bytes. The others wait in a file.
	maxVectorMemory = 16 << 20
	// maxVectorFiles bounds these files of all batches together, in bytes.
	maxVectorFiles = 8 << 30
)

// vectors keeps the vectors of a batch, as JSON, until the last piece is there.
type vectors struct {
	g      *Gateway
	texts  int
	parts  []vectorPart
	memory loan
	file   *os.File // nil until the memory is full
	filed  int64    // bytes in it
}

type vectorPart struct {
	from int // the first text
	*io.SectionReader
}

func (v *vectors) add(texts span, list []byte) error {
	var in io.ReaderAt = bytes.NewReader(list)
	at, size := int64(0), int64(len(list))
	if v.memory.bytes.Load()+size > maxVectorMemory || v.memory.take(size) != nil {
		at = v.filed
		if err := v.write(list); err != nil {
			return fmt.Errorf("write embeddings to a temporary file: %w", err)
		}
		in = v.file
	}
	v.parts = append(v.parts, vectorPart{texts.from, io.NewSectionReader(in, at, size)})
	v.texts += texts.to - texts.from
	return nil
}

func (v *vectors) write(list []byte) (err error) {
	v.filed += int64(len(list))
	most := int64(maxVectorFiles)
	if self := v.g.deps.View().SelfNode(); self != nil && self.DiskFree > 0 {
		most = min(most, self.DiskFree/2) // the cluster's State needs this disk too
	}
	if v.g.filed.Add(int64(len(list))) > most {
		return fmt.Errorf("the batches in progress exceed %d bytes in total", most)
	}
	if v.file == nil {
		if v.file, err = createVanishing(v.g.deps.Scratch); err != nil {
			return err
		}
	}
	_, err = v.file.Write(list)
	return err
}

// createVanishing creates a file that is gone when it is closed, or when the process dies.
func createVanishing(folder string) (*os.File, error) {
	const flags, deleteOnClose = os.O_RDWR | os.O_CREATE | os.O_EXCL, 0x04000000
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(folder, "vectors-"+rand.Text())
	if runtime.GOOS == "windows" {
		return os.OpenFile(path, flags|deleteOnClose, 0o600)
	}
	file, err := os.OpenFile(path, flags, 0o600)
	if err == nil {
		_ = os.Remove(path) // otherwise it stays in a folder that anybody may empty
	}
	return file, err
}

// send sends the client the vectors in the order of their texts, and the given bytes around them.
func (v *vectors) send(x *exchange, before, behind []byte) {
	slices.SortFunc(v.parts, func(a, b vectorPart) int { return cmp.Compare(a.from, b.from) })
	readers, size := []io.Reader{bytes.NewReader(before)}, int64(len(before)+len(behind))
	for _, part := range v.parts {
		readers, size = append(readers, part), size+part.Size()
	}
	body := io.MultiReader(append(readers, bytes.NewReader(behind))...)
	x.w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	x.start(http.StatusOK)
	to := client{x: x, control: http.NewResponseController(x.w), timeout: x.writeTimeout}
	buf := getBuffer(false)
	defer putBuffer(buf)
	for {
		n, err := body.Read(*buf)
		if (n > 0 && to.write((*buf)[:n], false) != nil) || err == io.EOF {
			return
		}
		if err != nil { // the client must not take a part for the whole
			x.aborted, x.failure = true, "read the embeddings from their temporary file: "+err.Error()
			panic(http.ErrAbortHandler)
		}
	}
}

func (v *vectors) close() {
	v.memory.giveBack()
	v.g.filed.Add(-v.filed)
	if v.file != nil {
		_ = v.file.Close() // nobody needs its content
	}
}
