package doctor

import (
	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// DiagnoseCopies returns a problem for each copy that has failed, and a warning for each one that makes no progress.
func DiagnoseCopies(copies []api.Copy) (findings []Finding) {
	for _, c := range copies {
		if c.State != api.TransferFailed && c.State != api.TransferRetrying {
			continue
		}

		name := plaintext.Line(c.Model)
		findings = append(findings, Finding{
			Where:   plaintext.Line(c.Node),
			What:    name + ": " + plaintext.Line(c.Text),
			Remedy:  "Remove the cause; the cluster keeps trying. To give up, run `ollamamax cancel " + name + "`",
			Warning: c.State == api.TransferRetrying,
		})
	}
	return findings
}
