package machine

import (
	"context"
	"path"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// minSharedLimit is the smallest memory limit of this program's container that is assumed to cover an engine too. A
// smaller limit is meant for OllamaMax alone.
const minSharedLimit = 2 << 30

// engineLimit returns the memory that Linux's control groups leave to the engine; zero if they set no limit.
//
// The host of a container sees the container's processes, so the limit of an Ollama in Docker is known there. If several Ollamas
// run, the largest limit counts. If none is visible, the limit of this program's own container counts.
func (s System) engineLimit(e Engine) (limit cluster.Memory) {
	if s.OS != "linux" {
		return cluster.Memory{}
	}
	if e.Ours {
		return s.limitOf(s.text("proc/self/cgroup"))
	}
	found := false
	for _, dir := range s.glob("proc/[1-9]*") {
		if !e.Can().Stores || s.text(dir, "comm") != "ollama" || !strings.Contains(s.text(dir, "cmdline"), "\x00serve") {
			continue
		}
		its := s.limitOf(s.text(dir, "cgroup"))
		if its.Total == 0 {
			return its
		}
		if found = true; its.Total > limit.Total {
			limit = its
		}
	}
	if own := s.limitOf(""); !found && own.Total >= minSharedLimit {
		return own
	}
	return limit
}

// OwnFreeMemory returns how much RAM the programs that this one starts can take at this moment; 0 if that is unknown.
func (s System) OwnFreeMemory(ctx context.Context) int64 {
	free := s.Memory(ctx).Free
	if s.OS != "linux" {
		return free
	}
	if limit := s.limitOf(s.text("proc/self/cgroup")); limit.Total > 0 {
		return min(free, max(limit.Free, 1))
	}
	return free
}

// limitOf returns the smallest limit of a process's group and the groups above it. groups is the text of /proc/PID/cgroup.
func (s System) limitOf(groups string) (limit cluster.Memory) {
	root, limitFile, usedFile, prefix := "sys/fs/cgroup", "memory.max", "memory.current", ""
	group := after(groups, "0::")
	if s.text("sys/fs/cgroup/memory/memory.limit_in_bytes") != "" { // version 1
		root, limitFile, usedFile, prefix = "sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_"
		_, rest, _ := strings.Cut(groups, ":memory:")
		group, _, _ = strings.Cut(rest, "\n")
	}
	for group = path.Clean("/" + group); ; group = path.Dir(group) {
		total := numberUpTo(s.text(root, group, limitFile), cluster.MaxMemory) // no limit is "max", or a huge number
		if total > 0 && (limit.Total == 0 || total < limit.Total) {
			stat := s.text(root, group, "memory.stat")
			used := max(0, s.number(root, group, usedFile))
			for _, cache := range []string{"active_file ", "inactive_file "} { // the kernel can reclaim the file cache
				used -= max(0, numberUpTo(after(stat, prefix+cache), cluster.MaxMemory))
			}
			limit = cluster.Memory{Total: total, Free: total - min(max(used, 0), total)}
		}
		if group == "/" {
			return limit
		}
	}
}
