package main

import (
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

func TestStatusAndDoctorNameTheOldReleaseAndNotTheNetwork(t *testing.T) {
	status := api.Status{Self: "studio", Nodes: []*cluster.Node{
		{ID: "studio", Name: "studio", Condition: cluster.Alive},
		{ID: "tower", Name: "tower", Condition: cluster.Dead, Cause: cluster.CauseOldRelease, Why: cluster.OldRelease},
	}}
	var findings, table strings.Builder
	printFindings(&findings, doctor.Diagnose(status, api.Network{}, nil))
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	printStatus(w, status, false)
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}

	var cases outputCases
	cases.add("doctor", &findings)
	cases.add("status", &table)
	cases.want(t, "old-release")
}
