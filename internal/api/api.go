// Package api has the JSON types of the operators' API, /api/v1, and the client that the command line uses. Nodes are sent as
// cluster.Node. Some Go names differ from their JSON names (Fallback is "reserve", Desired is "wanted"), because the JSON keeps the names
// that releases have used.
//
// The entry node is the node that receives a request from the client.
package api

import (
	"encoding/json"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Error is the error of every route of /api/v1.
type Error struct {
	Code    string `json:"code"`    // one of the Code constants, for programs
	Message string `json:"message"` // what is wrong
	Hint    string `json:"hint"`    // what to do
	Origin  string `json:"origin"`  // the node that reports the error

	LastReplicas *LastReplicas `json:"last_replicas,omitempty"` // only with CodeLastCopy
}

// LastReplicas are the models that only one node can serve.
type LastReplicas struct {
	Models  []LastReplica `json:"models"`
	Size    int64         `json:"size"`    // bytes to copy; weights that several names share count once
	Offline bool          `json:"offline"` // the node is offline, so nothing can be copied from it
}

// LastReplica is a model that only one node can serve.
type LastReplica struct {
	Name string `json:"name"`
	Size int64  `json:"size"` // bytes
}

func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + ": " + e.Hint
}

// The codes of an Error. Errors of package cluster have their own: see cluster.ErrorCode.
const (
	CodeNotFound   = "not_found"
	CodeBadRequest = "bad_request"
	CodeForbidden  = "forbidden"
	CodeNoKey      = "no_key"   // the key is missing or not valid
	CodeTooMany    = "too_many" // too many wrong keys or requests
	CodeInternal   = "internal"
	CodeConflict   = "conflict"
	CodeStarting   = "starting"    // the node has not started yet
	CodeLastCopy   = "last_copy"   // the node has the only replica of some models
	CodeLastLender = "last_lender" // a split model needs the memory of the node; ?force=true overrides this
)

// ErrorBody is the body of a response with an Error.
type ErrorBody struct {
	Error *Error `json:"error"`
}

// Status is the response of GET /api/v1/cluster/status.
type Status struct {
	Self      cluster.NodeID  `json:"self"` // the entry node
	ClusterID string          `json:"cluster_id"`
	Leader    string          `json:"leader"` // a name; "" if there is no leader
	Term      uint64          `json:"term"`
	Quorum    bool            `json:"quorum"` // also true during an election
	Voters    int             `json:"voters"`
	Apart     string          `json:"apart,omitempty"` // why the entry node follows no configuration changes; "" if it does
	Nodes     []*cluster.Node `json:"nodes"`
	// Problems is how many faults need attention now. GET /api/v1/faults has them.
	Problems int `json:"problems"`
	// WithoutFailover is how many models only one node has, in a cluster of several nodes. GET /api/v1/failover has them.
	WithoutFailover int `json:"without_failover,omitempty"`
	// Copies are the copies and downloads that the online nodes report. GET /api/v1/transfers has their details.
	Copies []Copy `json:"copies,omitempty"`
	// Pending lists nodes on the local network that are not members. They can join with a token.
	Pending []Stranger `json:"pending"`
}

// Copy is a model on its way to a node, as that node reports it.
type Copy struct {
	Model string `json:"model"` // canonical
	Node  string `json:"node"`  // a name
	State string `json:"state"` // as in Transfer
	Text  string `json:"text"`  // the state with its progress or its reason, such as "the copy to mini is running (20 %)"
	// ForFailover says that the model is one of those that Status.WithoutFailover counts.
	ForFailover bool `json:"for_failover,omitempty"`
}

// Stranger is a node on the local network that is not a member. Nobody has verified what it says about itself.
type Stranger struct {
	ID       cluster.NodeID `json:"id"`
	Name     string         `json:"name"` // "" if it does not report its name
	Addrs    []string       `json:"addrs"`
	LastSeen time.Time      `json:"last_seen"`
}

// Nodes is the response of GET /api/v1/nodes.
type Nodes struct {
	Nodes []*cluster.Node `json:"nodes"`
}

// Faults is the response of GET /api/v1/faults: the open incidents, the worst first, and then the last closed ones, the newest first.
type Faults struct {
	Faults []cluster.Incident `json:"faults"`
	// Remedies are the plans for these incidents: what waits for an approval, what is being tried, and what was tried lately.
	Remedies []Plan `json:"remedies"`
	// Learned says which remedies have helped.
	Learned []Lesson `json:"learned"`
	// Coming is the response of GET /api/v1/predictions.
	Coming Predictions `json:"coming"`
	// Down has the nodes that are neither healthy nor asleep, and that no active fault names.
	Down []DownNode `json:"down,omitempty"`
}

// Predictions is the response of GET /api/v1/predictions, the soonest first. Scored is the number of all nodes' recent forecasts whose
// outcome is known, and CameTrue is how many of them were right.
type Predictions struct {
	Predictions []cluster.Prediction `json:"predictions"`
	Scored      int                  `json:"scored"`
	CameTrue    int                  `json:"came_true"`
}

// Reservation reserves a node for its owner for a while.
type Reservation struct {
	For string `json:"for"` // a duration such as 3h
}

// NewName is the body of POST /api/v1/nodes/{node}/rename.
type NewName struct {
	Name string `json:"name"`
}

// NodeName is the body of requests that name a node, by name or id.
type NodeName struct {
	Node string `json:"node"`
}

// Leader is the response of GET /api/v1/cluster/leader.
type Leader struct {
	Leader string         `json:"leader"` // a name; "" if there is no leader
	ID     cluster.NodeID `json:"id"`
	Term   uint64         `json:"term"`
}

// TokenRequest is the body of POST /api/v1/tokens.
type TokenRequest struct {
	TTL  string `json:"ttl,omitempty"`  // such as 90m or 7d; the default is an hour
	Uses int    `json:"uses,omitempty"` // how many nodes may join with the token; the default is one
	// At is the HOST or HOST:PORT of a new machine that cannot reach the cluster. The entry node connects to it while the token is valid.
	At string `json:"at,omitempty"`
}

// JoinRequest is the body of POST /api/v1/cluster/join.
type JoinRequest struct {
	Token string `json:"token"`
	// DiscardKeys has the ids of the API keys that may be lost with the node's present cluster. Any other valid key prevents the join.
	DiscardKeys []string `json:"discard_keys,omitempty"`
}

// Token is a join token. Only the response to its creation has the token and the commands.
type Token struct {
	ID             string    `json:"id"`
	Token          string    `json:"token,omitempty"`
	Command        string    `json:"command,omitempty"`         // what to type on a new machine with Linux or macOS
	WindowsCommand string    `json:"windows_command,omitempty"` // the same for PowerShell
	ExpiresAt      time.Time `json:"expires_at"`
	Uses           int       `json:"uses"` // how many nodes may join with the token; 0 means any number
	Used           int       `json:"used"` // how many have joined
}

// Tokens is the response of GET /api/v1/tokens.
type Tokens struct {
	Tokens []Token `json:"tokens"`
}

// The states of a request. The last three are final.
const (
	RequestWaiting = "waiting"
	RequestRunning = "running"
	RequestDone    = "done"
	RequestFailed  = "failed"
	RequestLeft    = "left" // the client closed the connection before the end of the response
)

// Request is a client's request that the entry node's gateway is serving, or has served.
type Request struct {
	ID        string     `json:"id"`
	Path      string     `json:"path"`
	Model     string     `json:"model"`
	Caller    string     `json:"caller"`           // the user, the client's address and its program, as far as known
	EntryNode string     `json:"asked"`            // the node that got the request from the client
	State     string     `json:"state"`            // one of the constants above
	Place     int        `json:"place,omitempty"`  // position in the queue, from 1
	Node      string     `json:"node"`             // the node that generates or generated the response; "" while the request waits
	Engine    string     `json:"engine,omitempty"` // of that node; "" for its main engine
	Why       string     `json:"why"`              // human-readable reason why that node was chosen
	Priority  string     `json:"priority"`         // high, normal or low
	Since     time.Time  `json:"since"`
	Deadline  *time.Time `json:"deadline,omitempty"`
	Pieces    int64      `json:"pieces"`                  // records of a stream that the client has so far
	Resumes   int        `json:"resumes"`                 // how often another node continued the response
	Resumed   int64      `json:"resumed_after,omitempty"` // the value of Pieces when the response was last resumed
	// Broke says why the response was last resumed: reset, error, truncated, frozen, garbage or drained.
	Broke     string `json:"broke,omitempty"`
	Context   int    `json:"context,omitempty"` // the request's context window in tokens; 0 if unknown
	Truncated int    `json:"cut,omitempty"`     // the context window, in tokens, to which the engine truncated the prompt
	// Fallback is the fallback provider to which the prompt was sent, even if no response came.
	Fallback string          `json:"reserve,omitempty"`
	Restored *RestoredPrompt `json:"restored,omitempty"` // what the engine did not have to process
	Waited   Duration        `json:"waited,omitempty"`   // time in the queue
	First    Duration        `json:"first,omitempty"`    // from the request's arrival to the response's first token
	Took     Duration        `json:"took,omitempty"`     // from the request's arrival to its end; only for finished requests
	Status   int             `json:"status,omitempty"`   // HTTP status; only for finished requests

	// Error is the engine's or the gateway's error; only for failed requests. It is cut off where it may begin to quote the prompt, the
	// response or an API key.
	Error string `json:"error,omitempty"`
	// FailedNode is the last node that failed before the response was resumed or the request was retried.
	FailedNode string `json:"failed_node,omitempty"`
	// Pauses is how often the request gave way to one of higher priority. Waited includes these pauses.
	Pauses int `json:"pauses,omitempty"`
	// WaitingForVRAM says that a running request's model cannot be loaded until another model's response has ended. Waited includes that
	// time.
	WaitingForVRAM bool `json:"waiting_for_vram,omitempty"`
	// WakeMS is the part of Waited in which Node was seen to be asleep, after it was told to wake up.
	WakeMS int64 `json:"wake_ms,omitempty"`
	// CPUPercent is the share of the loaded model that its engine reported outside VRAM. It is 0 if there is none, or if it is unknown.
	CPUPercent int64 `json:"cpu_percent,omitempty"`
	// Result and Timings are as in the history, even if that is turned off. Only finished requests have them.
	Result  string   `json:"result,omitempty"`
	Timings *Timings `json:"timings,omitempty"`
}

// RestoredPrompt says which part of a prompt an engine restored from the persistent KV cache instead of processing it.
type RestoredPrompt struct {
	Tokens int      `json:"tokens"`
	From   string   `json:"from"`  // the node that had the file
	Took   Duration `json:"took"`  // to fetch, check and restore the file, after the model was loaded
	Saved  Duration `json:"saved"` // how much later the response would have begun, at the engine's prefill speed
}

// Duration is a time.Duration that can be written in days, such as 7d: see cluster.ParseDuration.
type Duration time.Duration

// MarshalText returns the same as String.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText reads a duration such as 7d or 1.5s.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := cluster.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}

// String rounds to milliseconds, and a duration below one millisecond to microseconds.
func (d Duration) String() string {
	unit := time.Millisecond
	if time.Duration(d) < unit {
		unit = time.Microsecond
	}
	return time.Duration(d).Round(unit).String()
}

// Requests is the response of GET /api/v1/requests.
type Requests struct {
	Requests []Request `json:"requests"`
	Missing  []string  `json:"missing"` // names of the nodes that did not respond; Requests lacks their requests
}

// Network is the response of GET /api/v1/network. For this request, all nodes try to connect to each other.
type Network struct {
	Links []Link `json:"links"`
	// Reachability says of each node whether other networks can connect to it, and how it gets through routers.
	Reachability []cluster.Reachability `json:"reachability"`
	// Clocks says how far the clocks of the other nodes, by name, are ahead of the entry node's clock.
	Clocks  map[string]Duration `json:"clocks"`
	Missing []string            `json:"missing"` // names of the nodes that did not respond

	Discovery []Discovery `json:"discovery"` // how each node finds the others

	Exposed []ExposedEngine `json:"exposed_engines,omitempty"`
}

// ExposedEngine is an engine that responds without an API key at a network address of its node, although the node itself does not.
type ExposedEngine struct {
	Node    string `json:"node"`
	Engine  string `json:"engine,omitempty"` // "" for the main engine
	Address string `json:"address"`          // IP:PORT
	// Hidden has the other machines' models that the node hides there, if it has taken the port over.
	Hidden []string `json:"hidden,omitempty"`
}

// Link says whether one node can open a connection to another, and what it has measured of the connection in use. Unknown figures are
// left out.
type Link struct {
	From  string `json:"from"`
	To    string `json:"to"`
	Error string `json:"error,omitempty"` // why the connection failed; "" if it did not
	VPN   string `json:"vpn,omitempty"`   // the network interface, if the connection uses a VPN

	// Cause accompanies Error, if code needs to know more about it.
	Cause cluster.Cause `json:"cause,omitempty"`

	// Address is the IP address at which From reaches To. It is "" without a direct connection.
	Address string `json:"address,omitempty"`

	Path      cluster.Path `json:"path,omitempty"`  // "" without a connection
	Relay     string       `json:"relay,omitempty"` // the name of the node that relays
	RoundTrip Duration     `json:"round_trip,omitempty"`
	Loss      *float64     `json:"loss,omitempty"`      // the share of the packets that were lost lately, 0 to 1
	Bandwidth int64        `json:"bandwidth,omitempty"` // bytes a second
	// Far says that the nodes are not on one local network. Only such a link affects routing and the choice of download sources.
	Far bool `json:"far,omitempty"`
}

// Settings is the response of GET /api/v1/config.
type Settings struct {
	Config json.RawMessage `json:"config"` // all settings, as in the configuration file, without secrets
	// Sources says where each setting that is not a default comes from. Its keys are paths such as "api.listen".
	Sources map[string]string `json:"sources"`
	Waiting []string          `json:"waiting"` // paths of settings that take effect when the node restarts
	// Ignored says why the node does not use a value of the cluster, by the setting's name.
	Ignored map[string]string `json:"ignored,omitempty"`
	// File is the path of the configuration file; "" if the node has none.
	File string `json:"file,omitempty"`
}

// Reloaded is the response of POST /api/v1/config/reload.
type Reloaded struct {
	Changed []string `json:"changed"` // paths of settings
	Waiting []string `json:"waiting"` // as in Settings
}

// The states of a service (ok, degraded, down) and of a node (healthy, degraded, unhealthy).
const (
	OK       = "ok"
	Degraded = "degraded"
	Down     = "down"

	Healthy   = "healthy"
	Unhealthy = "unhealthy"
)

// Health is the response of GET /api/v1/health.
type Health struct {
	Status    string            `json:"status"` // healthy, degraded or unhealthy
	NodeID    cluster.NodeID    `json:"node_id"`
	Services  map[string]string `json:"services"` // ok, degraded or down, by name
	Timestamp time.Time         `json:"timestamp"`
	// HasLeft says that the node has left its cluster, and has had no API key or other member since.
	HasLeft bool `json:"has_left,omitempty"`
}

// Plan is something that the leader does, or proposes to do, on another node.
type Plan struct {
	ID string `json:"id"`
	// State is proposed, running, done, failed or cancelled. A failed one is tried again later.
	State string    `json:"state"`
	What  string    `json:"what"`
	Why   string    `json:"why"`
	Node  string    `json:"node"`
	Model string    `json:"model,omitempty"`
	Fault string    `json:"fault,omitempty"` // the id of the fault that it is a remedy for
	Size  int64     `json:"size,omitempty"`  // bytes of the model that is being copied
	Have  int64     `json:"have,omitempty"`  // bytes of it that have arrived
	Since time.Time `json:"since"`
	Ended time.Time `json:"ended,omitzero"`
	Error string    `json:"error,omitempty"`

	IsCopy bool `json:"-"` // the plan brings Model to Node
}

// Plans is the response of GET /api/v1/plans: the proposed ones first, then the running ones, then those that ended lately.
type Plans struct {
	Plans []Plan `json:"plans"`
}

// Lesson says how often a remedy helped against a class of faults, as far as the nodes remember.
type Lesson struct {
	Class  cluster.FaultClass `json:"class"`
	Remedy cluster.RemedyKind `json:"remedy"`
	Tried  int                `json:"tried"`
	Helped int                `json:"helped"`
	// Took is the mean time until the fault was over.
	Took Duration `json:"took"`
}

// Lend is the body of PUT /api/v1/lend. It sets how much memory the entry node offers for models that are split across several nodes.
type Lend struct {
	Bytes int64 `json:"bytes"` // 0 means none
}
