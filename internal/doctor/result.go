package doctor

// Result is the output of `doctor --json`, and the response of GET /api/v1/doctor.
type Result struct {
	Problems int     `json:"problems"` // the number of findings with the status "fix"
	Findings []Check `json:"findings"`
}

// Check is the JSON form of a Finding.
type Check struct {
	Status string `json:"status"` // ok, warn or fix
	Where  string `json:"where"`
	What   string `json:"what"`
	Remedy string `json:"remedy,omitempty"`
	Topic  Topic  `json:"topic,omitempty"`
}

// NewResult counts and converts findings.
func NewResult(findings []Finding) Result {
	result := Result{Findings: []Check{}}
	for _, f := range findings {
		check := Check{Status: "ok", Where: f.Where, What: f.What, Remedy: f.Remedy, Topic: f.Topic}
		if f.Warning {
			check.Status = "warn"
		} else if f.Problem() {
			check.Status = "fix"
			result.Problems++
		}
		result.Findings = append(result.Findings, check)
	}
	return result
}
