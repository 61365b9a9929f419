package dialect

import "testing"

func TestARunnerWhoseStreamEndsEarlyHasCrashed(t *testing.T) {
	for _, body := range []string{
		`{"error":"llama-server stream ended without a final response"}`,
		`{"error":"mlx runner stream ended without a final response: unexpected EOF"}`,
	} {
		if !SaysRunnerCrashed([]byte(body)) {
			t.Errorf("SaysRunnerCrashed(%s) = false, want true", body)
		}
	}
}
