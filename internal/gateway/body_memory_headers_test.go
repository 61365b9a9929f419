package gateway

import (
	"fmt"
	"net/http/httptest"
	"testing"
)

func TestManyTinyHeadersCountWithTheirMemory(t *testing.T) {
	const headers = 10_000
	const leastEach = 16 + 24 + 16 // on 64 bits: the map's key, its slice, and the string in that
	x := &exchange{r: httptest.NewRequest("POST", "/api/embed", nil)}
	without := overhead(x)
	for i := range headers {
		x.r.Header.Set(fmt.Sprint(i), "")
	}
	if each := (overhead(x) - without) / headers; each < leastEach {
		t.Errorf("a header counts as %d bytes, but takes at least %d", each, leastEach)
	}
}
