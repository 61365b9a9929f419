package models

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/upstream"
)

// Config says how many replicas there are, and how models travel.
type Config struct {
	// Replicas is the desired number of replicas of a model that is pulled or created through the cluster, unless the
	// request says otherwise. "all" means every eligible node. If fewer nodes are eligible, each of them gets one.
	// Default 2.
	Replicas cluster.Replicas `yaml:"replicas" reload:"live"`
	// RepairAfter is how long a node may be unreachable, or a replica missing, before the cluster creates another replica.
	// An expected absence may last 30 days, or one if no other node has the model. An operator's changes are applied
	// immediately. Default 10m.
	RepairAfter time.Duration `yaml:"repair_after" reload:"live"`
	// Manual keeps the cluster from adding, replacing or deleting models on this node, even for a repair or an update. Only
	// commands that are sent to this node change them. It still serves its models, and other nodes can copy them.
	// The machine's owner can also set this with `ollamamax config set models.manual true`. Default false.
	Manual bool `yaml:"manual" reload:"live"`
	// Share lets devices on the network use this machine's models without an API key, through the port 11434 of any node that is open to
	// them. They can then read, prompt and copy these models. The machine's owner can also set this with
	// `ollamamax config set models.share true`. Default false.
	Share bool `yaml:"share" reload:"live"`
	// Pull lists models that the cluster pulls and replicates if it does not have them yet. A pull that fails is retried.
	// Remove a model from the list before you delete it. Default none.
	Pull []string `yaml:"pull" reload:"live"`
	// Preload lists models that this node keeps loaded whenever it has them. Default none.
	Preload []string `yaml:"preload" reload:"live"`
	// RegistryListen is the address of the internal registry that this node's Ollama pulls from: an IPv4 address of this
	// machine, and a port. Only that Ollama may connect, and it needs a secret. Set this if `ollamamax doctor` tells you
	// to. Default: a free port on 127.0.0.1, and for an Ollama in a container also port 11437 on the container's bridge.
	RegistryListen string `yaml:"registry_listen"`
	// Mirror is the URL of the registry for model names without a host. Default: Ollama's own. If this node's Ollama has
	// to pull a model directly, it also uses the mirror, and the URL must then have no path.
	Mirror string `yaml:"mirror"`
	// Bandwidth limits replication between nodes, in bytes per second in each direction. While the engine is serving
	// requests, a quarter of it is used. Default 0: no limit.
	Bandwidth int64 `yaml:"bandwidth"`
	// DownloadBandwidth limits downloads from registries, in bytes per second for the whole cluster, such as 5MB/s or
	// 40Mbit/s. The nodes that are downloading share it evenly. Default 0: no limit.
	DownloadBandwidth int64 `yaml:"download_bandwidth" reload:"live"`
	// DiskReserveBytes is the disk space that the cluster keeps free. It refuses a replica that would need it. Only `ollama pull`
	// may use it, on the entry node. The machine's owner can also set this with
	// `ollamamax config set models.disk_reserve_bytes 50GB`. Default 1 GiB.
	DiskReserveBytes int64 `yaml:"disk_reserve_bytes" reload:"live"`
	// ScoringCopies lets the node put a rewritten copy of a reranker into Ollama at its first request, which takes as much disk space
	// as the model. With false, the copies are deleted, and only Qwen3 rerankers without a head work on this node. Default true.
	ScoringCopies bool `yaml:"scoring_copies"`
	// CheckRate is how many bytes per second of the engine's model files are read to detect corruption. While the engine
	// is serving requests, a quarter of it is used. 0 turns the checks off. Default 20 MB/s.
	CheckRate int64 `yaml:"check_rate" reload:"live"`
	// CheckEvery is how often each model file is checked. Default 720h (30 days).
	CheckEvery time.Duration `yaml:"check_every" reload:"live"`
}

// Default returns the defaults.
func Default() Config {
	return Config{
		Replicas:         2,
		RepairAfter:      10 * time.Minute,
		Mirror:           upstream.Default().Mirror,
		DiskReserveBytes: 1 << 30,
		ScoringCopies:    true,
		CheckRate:        20e6,
		CheckEvery:       30 * 24 * time.Hour,
	}
}

// minRate is the lowest bandwidth limit or check rate that may be configured, in bytes per second.
const minRate = 64 << 10

// Validate returns what is wrong with the configuration, for an operator.
func (c Config) Validate() error {
	if c.Replicas != cluster.EveryNode && c.Replicas < 1 {
		return fmt.Errorf("models.replicas is %d: use a number of at least 1, or all", c.Replicas)
	}
	if c.RepairAfter <= 0 {
		return fmt.Errorf("models.repair_after is %v: use a duration such as 10m", c.RepairAfter)
	}

	if c.Bandwidth != 0 && c.Bandwidth < minRate {
		return fmt.Errorf("models.bandwidth is %d: use at least 65536 bytes per second, or 0 for no limit", c.Bandwidth)
	}
	if c.DownloadBandwidth != 0 && c.DownloadBandwidth < minRate {
		return fmt.Errorf("models.download_bandwidth is %d: use at least 65536 bytes per second, such as 5MB/s, or 0 for no limit",
			c.DownloadBandwidth)
	}

	if c.DiskReserveBytes < 0 {
		return fmt.Errorf("models.disk_reserve_bytes is %d: use a number of bytes, or 0", c.DiskReserveBytes)
	}
	if c.CheckRate != 0 && c.CheckRate < minRate {
		return fmt.Errorf("models.check_rate is %d: use at least 65536 bytes per second, or 0 to disable verification", c.CheckRate)
	}
	if c.CheckEvery < time.Second {
		return fmt.Errorf("models.check_every is %v: use a duration of at least 1s, such as 24h", c.CheckEvery)
	}

	if err := checkNames("models.pull", c.Pull); err != nil {
		return err
	}
	if err := checkNames("models.preload", c.Preload); err != nil {
		return err
	}

	if c.RegistryListen != "" {
		host, _, err := net.SplitHostPort(c.RegistryListen)
		ip := net.ParseIP(host).To4()
		isUnicast := ip.IsLoopback() || ip.IsGlobalUnicast()
		if err != nil || !isUnicast {
			return fmt.Errorf("models.registry_listen is %q: use HOST:PORT with one IPv4 address of this machine, such as 127.0.0.1:11437",
				c.RegistryListen)
		}
	}
	return c.upstream().Validate()
}

func checkNames(setting string, names []string) error {
	for _, name := range names {
		if parsed, err := manifest.ParseName(name); err != nil || parsed.IsTemporary() {
			return fmt.Errorf("%s contains %q, which is not a valid model name: use a name such as llama3.2:1b", setting, name)
		}
	}
	return nil
}

// registryAddr parses RegistryListen. It returns the zero address if that is not set.
func (c Config) registryAddr() (netip.AddrPort, error) {
	if c.RegistryListen == "" {
		return netip.AddrPort{}, nil
	}

	// Validate has already checked that the host is an IPv4 address.
	host, service, _ := net.SplitHostPort(c.RegistryListen)
	ip, _ := netip.ParseAddr(host)
	port, err := net.LookupPort("tcp4", service)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("read models.registry_listen: %w", err)
	}
	return netip.AddrPortFrom(ip.Unmap(), uint16(port)), nil
}

func (c Config) upstream() upstream.Config {
	u := upstream.Default()
	u.Mirror = cmp.Or(c.Mirror, u.Mirror)
	return u
}
