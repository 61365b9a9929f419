package dialect

import "testing"

func TestKeepAliveCountsOnlyOnTheRoutesThatReadIt(t *testing.T) {
	for route, want := range map[string]bool{
		ChatRoute: true, EmbedRoute: true, ChatCompletionsRoute: true, SystemOneRoute: true, "/v1/rerank": true,
		CompletionsRoute: false, EmbeddingsRoute: false, ShowRoute: false,
	} {
		r, err := ReadRequest(route, []byte(`{"model":"m","keep_alive":0}`))
		if got := r.Has(NoKeepAlive); got != want || err != nil {
			t.Errorf("%s: got the unload %v and error %v, want %v", route, got, err, want)
		}
	}
}

func TestNoRouteHasTwoRows(t *testing.T) {
	if len(routeByPath) != len(routes) {
		t.Errorf("got %d rows for %d paths, want one for each", len(routes), len(routeByPath))
	}
}
