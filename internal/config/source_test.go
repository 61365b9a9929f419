package config

import "testing"

func TestAFileIsReadWhenItHasSettledAndNotWhenItWasEmptied(t *testing.T) {
	old, half, whole := []byte("a: 1\nb: 1\n"), []byte("a: 2\n"), []byte("a: 2\nb: 2\n")
	for _, tc := range []struct {
		last, now []byte
		want      bool
	}{{old, old, false}, {old, half, false}, {half, whole, false}, {whole, whole, true}, {nil, nil, false}, {[]byte(" \n"), []byte(" \n"), false}} {
		if got := settled(old, tc.last, tc.now); got != tc.want {
			t.Errorf("%q, then %q: %v", tc.last, tc.now, got)
		}
	}
}
