// Package telemetry creates a node's logger, metrics registry and tracer. None is global, because tests run several nodes in one process.
package telemetry

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// Config configures the log and traces.
type Config struct {
	// LogLevel is debug, info (the default), warn or error.
	LogLevel string `yaml:"log_level" reload:"live"`
	// LogFormat is text (the default) or json.
	LogFormat string `yaml:"log_format"`
	// LogRequests logs one line at level info for each finished inference request, with the user, the model, the node that
	// served it, and its duration. The prompt's text is never logged. Default false.
	LogRequests bool `yaml:"log_requests"`
	// Traces sends an OpenTelemetry trace of each inference request to a collector, with the time in the queue, each node
	// that was tried, and each failover. Set it on every node. A trace never contains the text of a prompt or response, an
	// API key, or a user's name.
	Traces Traces `yaml:"traces"`
}

// Default returns the defaults.
func Default() Config { return Config{LogLevel: "info", LogFormat: "text", Traces: Traces{Sample: 1}} }

// Validate returns an error for the operator if the configuration is invalid.
func (c Config) Validate() error {
	errs := c.Traces.validate()
	if err := new(slog.LevelVar).UnmarshalText([]byte(c.LogLevel)); err != nil {
		errs = append(errs, fmt.Errorf("telemetry.log_level is %q: use debug, info, warn or error", c.LogLevel))
	}
	if format := strings.ToLower(c.LogFormat); format != "text" && format != "json" {
		errs = append(errs, fmt.Errorf("telemetry.log_format is %q: use text or json", c.LogFormat))
	}
	return errors.Join(errs...)
}

// NewLogger returns a logger that writes to w. It sets level to the configured one. The caller may change level later.
// Each record is one line, with short values and without characters that a terminal would obey.
func NewLogger(cfg Config, w io.Writer, level *slog.LevelVar) (*slog.Logger, error) {
	if err := errors.Join(cfg.Validate(), level.UnmarshalText([]byte(cfg.LogLevel))); err != nil {
		return nil, err
	}

	w = escaping{w}
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: shorten}
	if strings.ToLower(cfg.LogFormat) == "json" {
		return slog.New(slog.NewJSONHandler(w, options)), nil
	}
	return slog.New(slog.NewTextHandler(w, options)), nil
}

// NewRegistry returns a metrics registry with the metrics of the process and of its version.
func NewRegistry(version string) *prometheus.Registry {
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "ollamamax_build_info",
		Help:        "Always 1, with the OllamaMax version as a label.",
		ConstLabels: prometheus.Labels{"version": version},
	})
	build.Set(1)

	r := prometheus.NewRegistry()
	r.MustRegister(build, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}
