package gateway

import (
	"errors"
	"io"
	"net/http"
)

// spool holds a body while it arrives, and until the budget has room for it. All spools share some
// memory of their own, and a body that does not fit there goes to a temporary file. So nobody waits
// for a slow client, and a body's length is known before it enters the budget.
type spool struct {
	g        *Gateway
	x        *exchange
	text     []byte // nil if the body is in the file
	reserved int64  // bytes of the spools' memory
	file     tempFile
	// lacksDisk says that no file can hold the body. It then enters the budget while it arrives, and cannot wait.
	lacksDisk bool
}

var errNoDisk = &refusal{
	status:    http.StatusServiceUnavailable,
	elsewhere: true,
	message:   "this node has neither memory nor disk space left for the request's body: try again later, or free up space on its disk",
}

func (g *Gateway) newSpool(x *exchange) *spool { return &spool{g: g, x: x, file: tempFile{g: g}} }

// fill reads the whole body. length is its Content-Length, or unknownLength.
func (s *spool) fill(body io.Reader, length int64) (err error) {
	// A buffer is reserved just before readAll allocates it. Without a length, the chunks are copied
	// once at the end.
	reserve := func(received int64) error {
		switch {
		case received < freeBody:
			return nil
		case length == unknownLength:
			return s.makeRoom(2*received, received)
		}
		return s.makeRoom(length, length)
	}
	s.text, err = readAll(&reservingReader{Reader: body, reserve: reserve}, length, freeBody)
	if !errors.Is(err, errNoMemory) {
		return err
	}

	if _, err := s.Write(s.text); err != nil {
		return err
	}
	s.freeMemory()
	_, err = io.Copy(s, body)
	return err
}

// makeRoom reserves a buffer for a body of at least the given size. It returns errNoMemory if the body should go to the file.
func (s *spool) makeRoom(buffer, size int64) error {
	if !s.lacksDisk {
		err := s.reserve(buffer)
		if err == nil || s.file.prepare(size) == nil {
			return err
		}
		s.lacksDisk = true
	}

	if s.g.bodies.reserve(s.x, size, s.g.caller(s.x.r)) != nil {
		return errNoDisk
	}
	return nil
}

// reserve raises the spool's memory to size, or returns errNoMemory.
func (s *spool) reserve(size int64) error {
	bodies := &s.g.bodies
	more := size - freeBody - s.reserved
	if more > 0 && !addWithin(&bodies.spooled, more, bodies.max/extraShare) {
		return errNoMemory
	}
	s.reserved += max(more, 0)
	return nil
}

// Write appends to the file.
func (s *spool) Write(p []byte) (int, error) {
	n, err := s.file.Write(p)
	if err != nil {
		s.g.deps.Log.Warn("cannot write a request's body to a temporary file", "err", err)
		return n, errNoDisk
	}
	return n, nil
}

func (s *spool) size() int64 { return int64(len(s.text)) + s.file.size }

// bytes returns the body, for which the caller must have reserved memory in the budget.
func (s *spool) bytes() ([]byte, error) {
	if s.file.size == 0 {
		return s.text, nil
	}

	text := make([]byte, s.file.size, s.file.size+spareCapacity)
	if _, err := s.file.ReadAt(text, 0); err != nil {
		s.g.deps.Log.Warn("cannot read a request's body from its temporary file", "err", err)
		return nil, errNoDisk
	}
	return text, nil
}

func (s *spool) freeMemory() {
	s.g.bodies.spooled.Add(-s.reserved)
	s.reserved = 0
	s.text = nil
}

func (s *spool) close() {
	s.freeMemory()
	s.file.close()
}
