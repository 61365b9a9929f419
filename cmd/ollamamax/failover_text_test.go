package main

import (
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/doctor"
)

func TestAnOfferListsNamesWithTheSameWeightsTogether(t *testing.T) {
	var out strings.Builder
	failoverDialog{out: &out, hasAgreed: true}.agreedCopies(t.Context(), api.Failover{Copies: []api.FailoverCopy{
		{Model: "base", From: "a", To: "b", Size: 145e6, ModelSize: 145e6},
		{Model: "tuned", From: "a", To: "b", Size: 292, ModelSize: 145e6, SharesWith: "base"},
	}})

	wantOutput(t, "failover-shared-weights", out.String())
}

func TestAFailedCopyIsShownWithItsReason(t *testing.T) {
	const reason = "read-only file system"
	status := api.Status{WithoutFailover: 1, Copies: []api.Copy{
		{Model: "m:latest", Node: "b", State: api.TransferFailed, Text: "the copy to b has failed: " + reason, ForFailover: true},
	}}

	var out strings.Builder
	printCopies(&out, status)
	if got := out.String(); !strings.Contains(got, reason) || strings.Contains(got, "ollamamax failover") {
		t.Errorf("status says %q, want the reason and no advice to start the copy", got)
	}

	out.Reset()
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	printTransfers(w, api.Transfers{Transfers: []api.Transfer{{Model: "m", Node: "b", State: api.TransferFailed, Reason: reason}}})
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	wantOutput(t, "transfers-failed", out.String())

	if got := doctor.DiagnoseCopies(status.Copies); len(got) != 1 || got[0].Warning || !strings.Contains(got[0].What, reason) {
		t.Errorf("doctor finds %+v, want one problem with the reason", got)
	}
}
