package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// tourPhone is a real browser that carries out the orders of clients/tour.mjs.
type tourPhone struct {
	*program
	t      *testing.T
	folder string
	orders int
}

// newTourPhone starts the browser on the home's machine "phone". It expects every response to be the story.
func newTourPhone(h *home, chromium, story string) *tourPhone {
	phone := h.machines["phone"]
	folder := newNPMClients(h.t).dir
	phone.env = append(phone.env, "BROWSER="+chromium, "STORY="+story)
	return &tourPhone{t: h.t, folder: folder, program: h.background(phone, "sh -c 'cd "+folder+" && exec node tour.mjs'")}
}

// does waits until the phone has carried out an order, and returns the result. The script has its own time limits.
func (p *tourPhone) does(order ...string) string {
	p.t.Helper()
	p.send(order...)

	done := regexp.MustCompile(fmt.Sprintf(`done %d: (.*)\n`, p.orders))
	for {
		if found := done.FindStringSubmatch(p.output.String()); found != nil {
			return found[1]
		}
		select {
		case <-p.exited:
			p.t.Fatalf("got %v, want the phone to carry out %q:\n%s", p.err, order, p.output)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (p *tourPhone) quit() {
	p.send("quit")
	<-p.exited
}

func (p *tourPhone) send(order ...string) {
	p.orders++
	if err := atomicfile.WriteJSON(filepath.Join(p.folder, fmt.Sprint("order-", p.orders)), order); err != nil {
		p.t.Fatal(err)
	}
}
