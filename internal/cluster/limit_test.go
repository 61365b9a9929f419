package cluster

import (
	"testing"
	"time"
)

func TestLimitsAreReadAndWritten(t *testing.T) {
	for text, want := range map[string]Limit{
		"600/m":                  {LimitedRequests, 600, time.Minute},
		"600 requests/m":         {LimitedRequests, 600, time.Minute},
		"5k/d":                   {LimitedRequests, 5000, PerDay},
		"100k tokens/m":          {LimitedTokens, 100_000, time.Minute},
		"2M tokens/d":            {LimitedTokens, 2_000_000, PerDay},
		"4 streams":              {LimitedStreams, 4, 0},
		"600/min":                {LimitedRequests, 600, time.Minute},
		"600 Req / Minute":       {LimitedRequests, 600, time.Minute},
		"600 RPM":                {LimitedRequests, 600, time.Minute},
		"1,000 requests per day": {LimitedRequests, 1000, PerDay},
		"100 000 tokens a day":   {LimitedTokens, 100_000, PerDay},
		"1.5M TPD":               {LimitedTokens, 1_500_000, PerDay},
		"100K tokens/min":        {LimitedTokens, 100_000, time.Minute},
		"1 stream":               {LimitedStreams, 1, 0},
		"1.000/m":                {},
		"1.5/m":                  {},
		"2m tokens/d":            {},
		"600/month":              {},
		"":                       {},
		"600":                    {},
		"0/m":                    {},
		"-5/m":                   {},
		"2000000M/m":             {},
		"600/h":                  {},
		"5 streams/m":            {},
		"99999999999999/m":       {},
	} {
		got, err := ParseLimit(text)
		if (err == nil) != (want.Of != "") || got != want {
			t.Errorf("%q: %+v %v", text, got, err)
		}
		if again, _ := ParseLimit(got.String()); err == nil && again != got {
			t.Errorf("%q is written as %q", text, got)
		}
	}
}
