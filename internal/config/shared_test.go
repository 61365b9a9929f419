package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestSharedValuesYieldToTheFile(t *testing.T) {
	file, err := Parse("f", []byte("schedule.aliases: {'a:latest': [own]}\ngateway.queue.max: 65536\ngateway.stall.ceiling: 2s"))
	if err != nil {
		t.Fatal(err)
	}
	c := file.WithShared(cluster.Settings{
		{Name: "schedule.aliases.a", Value: "x"},
		{Name: "schedule.aliases.b", Value: "[x:1b, y]"},
		{Name: "gateway.queue.max", Value: "8k"},
		{Name: "gateway.stall.floor", Value: "5"},
		{Name: "fault.healing", Value: "OFF"},
		{Node: "n", Name: "node.labels.p", Value: "${PATH}"},
		{Name: "engine.command", Value: "x"},
	})
	got := fmt.Sprintln(c.Schedule.Aliases, c.Gateway.Queue.Max, c.Gateway.Stall.Floor, c.Fault.Healing, c.Node.Labels, len(c.Ignored))
	if got != "map[a:latest:[own] b:[x:1b y]] 65536 1.5s off map[p:${PATH}] 4\n" {
		t.Errorf("got %s and ignored %v", got, c.Ignored)
	}
	if len(file.Schedule.Aliases) != 1 || len(file.Sources) != 3 {
		t.Errorf("the file's configuration has changed: %v, %v", file.Schedule.Aliases, file.Sources)
	}
}

func TestSharedSettingsAreLiveAndDescribed(t *testing.T) {
	for _, info := range AllShared() {
		s := cluster.Setting{Name: info.Path, Value: info.Default}
		if info.PerNode {
			s.Node = "n"
		}
		if info.IsMap {
			s.Name, s.Value = s.Name+".x", "8192"
		}
		all := cluster.Settings{s}
		if info.Path == "schedule.think" {
			all = cluster.Settings{{Name: "schedule.aliases.x", Value: "m"}, {Name: s.Name, Value: "low"}}
		}
		if err := CheckShared(all); err != nil || !IsReloadable(info.Path) || info.Description == "" {
			t.Errorf("%+v: %v", info, err)
		}
	}
}

func TestWrongSharedValuesAreRefused(t *testing.T) {
	for _, row := range [][3]string{
		{"gateway.queue.maxx", "1", "unknown setting"},
		{"gateway.queue", "1", "is a section"},
		{"access.mode", "open", "configuration file"},
		{"sleep.command", "x", "configuration file"},
		{"schedule.aliases", "{a: b}", "one entry at a time"},
		{"schedule.aliases.a", "", "names no model"},
		{"schedule.aliases.a", "[b", "write a list"},
		{"schedule.aliases.\x1b[2J", "m", "printable"},
		{"schedule.aliases.a", "https://chat.example/hook", "no URL"},
		{"node.labels.a", "b", "--node"},
		{"gateway.queue.max", "2.5", "whole number"},
		{"gateway.stall.floor", "1h", "ceiling"},
		{"models.repair_after", "1ms", "1s"},
	} {
		err := CheckShared(cluster.Settings{{Name: row[0], Value: row[1]}})
		if err == nil || !strings.Contains(err.Error(), row[2]) {
			t.Errorf("%q: %v", row, err)
		}
	}
}

func TestAStoredValueThatIsNowRefusedStillAppliesWithAWarning(t *testing.T) {
	const text = "gateway.resume.max_bytes: 32\nmodels.disk_reserve_bytes: 100\nschedule.availability.not_during: ['Mon-Wed-Fri 18:00-23:00']"
	file, err := Parse("f", []byte(text))
	if err != nil || file.Validate() != nil || len(file.Warnings) != 3 {
		t.Errorf("the file gives %v, %v and the warnings %q", err, file.Validate(), file.Warnings)
	}
	stored := cluster.Settings{
		{Name: "gateway.resume.max_bytes", Value: "32"},
		{Node: "n", Name: "schedule.availability.not_during", Value: "Montag 18:00-23:00"},
	}
	if err := CheckShared(stored); err != nil {
		t.Errorf("they block other changes and a restore: %v", err)
	}
	empty, _ := Parse("f", nil)
	empty.Node.DataDir = "any"
	if c := empty.WithShared(stored); c.Gateway.Resume.MaxBytes != 32 || len(c.Ignored) > 0 {
		t.Errorf("gateway.resume.max_bytes is %d, and %v are ignored", c.Gateway.Resume.MaxBytes, c.Ignored)
	}
}

func TestARetiredValueThatTheClusterHasStoredIsIgnored(t *testing.T) {
	stored := cluster.Settings{
		{Name: "schedule.slices", Value: "false"},
		{Name: "context.max", Value: "8k"},
		{Name: "context.models.qwen3:8b", Value: "0"},
		{Name: "gateway.queue.max", Value: "8k"},
	}
	c := Default().WithShared(stored)
	if err := CheckShared(stored); err != nil || len(c.Ignored) > 0 || c.Gateway.Queue.Max != 8000 {
		t.Errorf("got %v, the complaints %v and a gateway.queue.max of %d; want only that value", err, c.Ignored, c.Gateway.Queue.Max)
	}
	if _, _, err := FindShared(stored[0]); err == nil || !strings.Contains(err.Error(), "no longer has any effect") {
		t.Errorf("got %v for setting it again, want an error that says why", err)
	}
}

func TestAFileWithContextSettingsStartsANodeAndIsToldWhatReplacesThem(t *testing.T) {
	t.Setenv("WINDOW", "32k")
	for _, text := range []string{
		"context:\n  enabled: false\n  max: 32k\n  models: {'qwen3:8b': 0}",
		"context.max: ${WINDOW}",
		"context.models: {m: nonsense}",
	} {
		c, err := Parse("f", []byte(text))
		if err != nil || len(c.Warnings) != 1 || !strings.Contains(c.Warnings[0], "OLLAMA_CONTEXT_LENGTH") {
			t.Errorf("%q: got %v and the warnings %q, want one warning that names OLLAMA_CONTEXT_LENGTH", text, err, c.Warnings)
		}
	}
}
