package machine

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// minSharedLimit is the smallest memory limit of this program's container that is assumed to cover an engine too. A
// smaller limit is meant for OllamaMax alone.
const minSharedLimit = 2 << 30

// engineLimit returns the memory that Linux's control groups leave to the engine, or zero if they set no limit.
//
// The host of a container sees the container's processes, so the limit of an Ollama in Docker is known there. If several Ollamas
// run, the largest limit counts. If none is visible, the limit of this program's own container counts.
func (s System) engineLimit(e Engine) (limit cluster.Memory) {
	if s.OS != "linux" {
		return cluster.Memory{}
	}

	// An engine that the node has started is in the node's own control group.
	if e.Ours {
		return s.limitOf(s.readText("proc/self/cgroup"))
	}

	servers := s.serversOf(e)
	for _, dir := range servers {
		serverLimit := s.limitOf(s.readText(dir, "cgroup"))
		if serverLimit.Total == 0 {
			return cluster.Memory{}
		}
		if serverLimit.Total > limit.Total {
			limit = serverLimit
		}
	}

	// Inside a container, the root group is the container's own.
	if own := s.limitOf(""); len(servers) == 0 && own.Total >= minSharedLimit {
		return own
	}
	return limit
}

// withoutHostsGPUs returns the GPUs that the engine can open. In a container, /sys lists all GPUs of
// the host, but /dev has files only for those that the container has been given.
//
// Only a file's existence counts, because the engine's user may have other permissions than the node's.
func (s System) withoutHostsGPUs(gpus []gpu, e Engine) []gpu {
	isHosts := func(g gpu) bool { return g.device != "" && len(s.glob(g.device)) == 0 }
	if !slices.ContainsFunc(gpus, isHosts) || !s.sharesDevices(e) {
		return gpus
	}
	return slices.DeleteFunc(slices.Clone(gpus), isHosts)
}

// sharesDevices reports whether the engine is known to have the same /dev as this program. It has
// another one in a container of its own, or if either runs under systemd's PrivateDevices.
func (s System) sharesDevices(e Engine) bool {
	if e.Ours {
		return true
	}

	// Unlike a process's root folder, its list of mounts can be read by other users.
	own := devMount(s.readText("proc/self/mountinfo"))
	differs := func(dir string) bool { return devMount(s.readText(dir, "mountinfo")) != own }
	servers := s.serversOf(e)
	return own != "" && len(servers) > 0 && !slices.ContainsFunc(servers, differs)
}

// devMount returns the number of the file system at /dev, such as "0:5", from the text of
// /proc/PID/mountinfo. It returns "" if there is none.
func devMount(mounts string) (number string) {
	const (
		numberField = 2
		folderField = 4
	)
	for line := range strings.Lines(mounts) {
		// A later mount covers an earlier one.
		if fields := strings.Fields(line); len(fields) > folderField && fields[folderField] == "/dev" {
			number = fields[numberField]
		}
	}
	return number
}

// serversOf returns the folders in /proc of the processes that may be the engine. Only Ollama, which
// is the kind of engine that stores its models, can be recognized.
func (s System) serversOf(e Engine) []string {
	if !e.Can().Stores {
		return nil
	}
	return slices.DeleteFunc(s.glob("proc/[1-9]*"), func(dir string) bool { return !s.isOllamaServer(dir) })
}

// isOllamaServer reports whether a folder of /proc belongs to a process of "ollama serve".
func (s System) isOllamaServer(dir string) bool {
	return s.readText(dir, "comm") == "ollama" && strings.Contains(s.readText(dir, "cmdline"), "\x00serve")
}

// OwnMemory returns the RAM of the machine, or the limit of this program's control group if that is lower. It is 0 if neither is known.
func (s System) OwnMemory(ctx context.Context) int64 {
	total := s.Memory(ctx).Total
	if limit := s.limitOf(s.readText("proc/self/cgroup")).Total; limit > 0 {
		return min(total, limit)
	}
	return total
}

// OwnFreeMemory returns how much RAM this program's child processes can take at this moment, or 0 if that is unknown.
func (s System) OwnFreeMemory(ctx context.Context) int64 {
	free := s.Memory(ctx).Free
	if s.OS != "linux" {
		return free
	}

	if limit := s.limitOf(s.readText("proc/self/cgroup")); limit.Total > 0 {
		return min(free, max(limit.Free, 1))
	}
	return free
}

// cgroupLayout says where a version of Linux's control groups keeps its figures about memory.
type cgroupLayout struct {
	root       string
	limitFile  string
	usedFile   string
	statPrefix string // begins the names in memory.stat whose figures include the subgroups
}

var (
	cgroupV1 = cgroupLayout{
		root:       "sys/fs/cgroup/memory",
		limitFile:  "memory.limit_in_bytes",
		usedFile:   "memory.usage_in_bytes",
		statPrefix: "total_",
	}
	cgroupV2 = cgroupLayout{root: "sys/fs/cgroup", limitFile: "memory.max", usedFile: "memory.current"}
)

// limitOf returns the smallest limit of a process's group and the groups above it, or zero if none has a limit.
// Its argument is the text of /proc/PID/cgroup. An empty text stands for the root group.
func (s System) limitOf(groups string) (limit cluster.Memory) {
	layout := cgroupV2
	group := valueAfter(groups, "0::")
	if s.readText(cgroupV1.root, cgroupV1.limitFile) != "" {
		layout = cgroupV1
		_, rest, _ := strings.Cut(groups, ":memory:")
		group, _, _ = strings.Cut(rest, "\n")
	}
	group = path.Clean("/" + group)

	for {
		// A group without a limit has "max" or a huge number here. Both give -1.
		total := numberUpTo(s.readText(layout.root, group, layout.limitFile), cluster.MaxMemory)
		if total > 0 && (limit.Total == 0 || total < limit.Total) {
			used := s.cgroupUsage(layout, group)
			limit = cluster.Memory{Total: total, Free: total - min(used, total)}
		}

		if group == "/" {
			return limit
		}
		group = path.Dir(group)
	}
}

// cgroupUsage returns the bytes that a group uses. The file cache does not count, because the kernel can reclaim it.
func (s System) cgroupUsage(layout cgroupLayout, group string) int64 {
	stat := s.readText(layout.root, group, "memory.stat")
	used := max(0, s.readNumber(layout.root, group, layout.usedFile))
	for _, label := range []string{"active_file ", "inactive_file "} {
		cached := numberUpTo(valueAfter(stat, layout.statPrefix+label), cluster.MaxMemory)
		used -= max(0, cached)
	}
	return max(used, 0)
}
