package history

import "github.com/ollamamax/ollamamax/internal/api"

// gainFilters are the values that Query.Gain may have.
var gainFilters = []string{api.GainLongPrompts, api.GainFailovers, api.GainOtherNodes, api.GainSavedTokens, api.AnyGain}

// hasGain reports whether an entry's gains pass a filter. The empty filter passes all.
func hasGain(gains api.Gains, filter string) bool {
	switch filter {
	case api.GainLongPrompts:
		return gains.LongPrompts > 0
	case api.GainFailovers:
		return gains.Failovers > 0
	case api.GainOtherNodes:
		return gains.OtherNodes > 0
	case api.GainSavedTokens:
		return gains.SavedTokens > 0
	case api.AnyGain:
		return gains != api.Gains{}
	}
	return filter == ""
}

// addGains adds to the result's sums, if the query has asked for them.
func (r *result) addGains(gains *api.Gains) {
	if r.Gains == nil || gains == nil {
		return
	}
	r.Gains.LongPrompts += gains.LongPrompts
	r.Gains.Failovers += gains.Failovers
	r.Gains.OtherNodes += gains.OtherNodes
	r.Gains.SavedTokens += gains.SavedTokens
}
