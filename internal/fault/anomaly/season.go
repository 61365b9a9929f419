package anomaly

import "math"

const (
	stepValues    = 4    // a step is the mean of this many values
	longestSeason = 512  // steps
	alike         = 0.35 // steps one season apart differ by less than this part of the usual distance between a value and the level
)

// season finds out whether the series repeats, and after how many steps.
type season struct {
	sum    float64 // of the values since the last step
	values int
	steps  int
	past   [longestSeason]float32 // the last steps, newest first
	change [longestSeason]float32 // mean difference between a step and the step that is so many places before it
	last   float64                // deviation of the last step
}

// deviation returns the difference between the last whole step and the step one season before. It returns 0 if the series has no season.
func (s *season) deviation(value, usualDistance float64) float64 {
	s.sum += value
	s.values++
	if s.values < stepValues {
		return s.last
	}
	step := s.sum / stepValues
	s.sum, s.values = 0, 0

	// Neighbouring steps are always alike, so a season must be longer than the first lag at which steps differ.
	known := min(s.steps, longestSeason)
	change := s.change[:known]
	best, least, differ := 0, float32(alike*usualDistance), false
	for i, p := range s.past[:known] {
		learn := 1 / float32(min(s.steps-i, memory/stepValues))
		change[i] += learn * (float32(math.Abs(step-float64(p))) - change[i])
		differ = differ || change[i] > float32(usualDistance)
		if differ && change[i] < least && i < s.steps/3 { // the series covers at least three such seasons
			best, least = i, change[i]
		}
	}
	s.last = 0
	if best > 0 {
		s.last = math.Inf(1)
		for _, p := range s.past[best-1 : min(best+2, longestSeason)] { // a season need not be a whole number of steps
			s.last = min(s.last, math.Abs(step-float64(p)))
		}
	}
	copy(s.past[1:], s.past[:])
	s.past[0] = float32(step)
	s.steps++
	return s.last
}
