package enginetest

import (
	"fmt"
	"net/http"
)

const metricsText = `# HELP ollama_requests_running The number of requests that hold a slot.
# TYPE ollama_requests_running gauge
ollama_requests_running %d
# HELP ollama_requests_waiting The number of requests that wait for a load or a slot.
# TYPE ollama_requests_waiting gauge
ollama_requests_waiting %d
`

// metrics serves the two gauges of /metrics that a node reads. They cover all models.
func (s *Server) metrics(ex *exchange) {
	if !s.isCurrentOllama() {
		http.NotFound(ex.w, ex.r)
		return
	}

	running, waiting := s.occupancy()
	waiting += int(s.count.awaitingLoad.Load())
	writeBody(ex.w, http.StatusOK, "text/plain; version=0.0.4; charset=utf-8", fmt.Appendf(nil, metricsText, running, waiting))
}

// occupancy returns how many requests hold a slot, and how many wait for one.
func (s *Server) occupancy() (running, waiting int) {
	if s.cfg.GPU == nil {
		return s.slots.occupancy()
	}

	for _, l := range s.memory.list() {
		r, w := l.cache.slots.occupancy()
		running += r
		waiting += w
	}
	return running, waiting
}
