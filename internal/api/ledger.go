package api

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Usage counts what one key used of one model on one day.
type Usage struct {
	Day          string   `json:"day"`  // such as 2026-12-21, in UTC
	User         string   `json:"user"` // "" if the request needed no key
	Key          string   `json:"key"`
	Model        string   `json:"model"`
	Requests     int64    `json:"requests"`
	PromptTokens int64    `json:"prompt_tokens"`
	OutputTokens int64    `json:"output_tokens"`
	Took         Duration `json:"took"` // the sum over all requests, each from arrival to end
	// ToFallback is the number of requests whose prompt was sent to a fallback provider, even if no response came.
	ToFallback int64 `json:"to_reserve,omitempty"`
	// Client is the address of a client without a user, or the entry node's name for a client on that machine.
	// It is "" in usage that a release before 0.9.0 has recorded.
	Client string `json:"client,omitempty"`
}

// Quota says how much of a daily quota is used. It is the number by which the node refuses requests. Unlike Usage, it includes running
// and failed requests, those through nodes that are offline, and those of a key before its rotation.
type Quota struct {
	User  string        `json:"user"`
	Key   string        `json:"key,omitempty"` // "" for a quota that all keys of the user share
	Limit cluster.Limit `json:"limit"`
	Used  int64         `json:"used"`
}

// UsageList is the response of GET /api/v1/usage.
type UsageList struct {
	Usage []Usage `json:"usage"`
	// Missing has the names of the nodes that did not respond.
	Missing []string `json:"missing"`
	// Quotas has the daily quotas of all users and their keys.
	Quotas []Quota `json:"quotas,omitempty"`
	// Gains is set only with ?gains.
	Gains *WeeklyGains `json:"gains,omitempty"`
}

// AuditEntry is a change, or an attempt that was refused.
type AuditEntry struct {
	At     time.Time `json:"at"`
	Node   string    `json:"node"` // the node that got the request
	User   string    `json:"user"` // "" if the request needed no key
	Key    string    `json:"key"`
	From   string    `json:"from"`   // the client's address
	Action string    `json:"action"` // method and path
	What   string    `json:"what"`   // what was changed, if Action does not say it
	Status int       `json:"status"` // HTTP status, or that of the error with which a stream has ended
	// Refused is true if the caller was not allowed to do this.
	Refused bool `json:"refused"`
}

// Audit is the response of GET /api/v1/audit, oldest first.
type Audit struct {
	Entries []AuditEntry `json:"entries"`
	// Missing has the names of the nodes that did not respond.
	Missing []string `json:"missing"`
}
