package doctor

import "github.com/ollamamax/ollamamax/internal/api"

// WarnOfSettings names the nodes whose files override the cluster's settings, or disagree. Their owners may want that.
func WarnOfSettings(conflicts []api.SettingConflict) (findings []Finding) {
	for _, c := range conflicts {
		findings = append(findings, Finding{Where: "cluster", What: c.What, Remedy: c.Remedy, Warning: true})
	}
	return findings
}
