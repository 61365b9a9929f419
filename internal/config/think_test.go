package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

func TestAnAliasTakesADefaultForThinkingFromTheFile(t *testing.T) {
	for name, tc := range map[string]struct {
		think   string
		want    dialect.Think
		wantErr string
	}{
		"false":                  {think: "{voice: false}", want: dialect.ThinkOff},
		"another word for false": {think: "{voice: Off}", want: dialect.ThinkOff},
		"true":                   {think: "{voice: true}", want: dialect.ThinkOn},
		"a level":                {think: "{voice: Low}", want: "low"},
		"another spelling":       {think: "{'Voice:latest': false}", want: dialect.ThinkOff},
		"no value":               {think: "{voice: ~}"},
		"an unknown word":        {think: "{voice: maybe}", wantErr: `"maybe" is not a value for think: use false, true, low, medium or high`},
		"a number":               {think: "{voice: 42}", wantErr: `"42" is not a value for think`},
		"a list":                 {think: "{voice: [false]}", wantErr: "write a single value"},
		"assignments":            {think: "[voice=false]", wantErr: "write names with values"},
		"no alias's name":        {think: "false", wantErr: "write names with values"},
		"an unknown alias":       {think: "{vioce: false}", wantErr: "schedule.think.vioce needs an alias, with a name that no model has"},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := Parse("f", []byte("node.data_dir: any\nschedule.aliases: {voice: [m]}\nschedule.think: "+tc.think))
			if err == nil {
				err = c.Validate()
			}
			if err != nil || tc.wantErr != "" {
				if tc.wantErr == "" || !strings.Contains(fmt.Sprint(err), tc.wantErr) {
					t.Errorf("got the error %v, want %q", err, tc.wantErr)
				}
				return
			}
			if got := c.Schedule.ThinkOf("voice"); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
