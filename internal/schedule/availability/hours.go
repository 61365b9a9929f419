package availability

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// hours is a range of hours on some days of the week.
type hours struct {
	text     string
	days     [7]bool // on which the range begins
	from, to int     // minutes since midnight; if to is less than from, the range ends on the next day
}

// dayNames has the spellings of each day, from Sunday on.
var dayNames = [7][]string{
	{"sun", "sunday", "sundays"},
	{"mon", "monday", "mondays"},
	{"tue", "tues", "tuesday", "tuesdays"},
	{"wed", "weds", "wednesday", "wednesdays"},
	{"thu", "thur", "thurs", "thursday", "thursdays"},
	{"fri", "friday", "fridays"},
	{"sat", "saturday", "saturdays"},
}

const digits = "0123456789"

var (
	dash         = regexp.MustCompile(`\s*[-–—]\s*`)
	daySeparator = regexp.MustCompile(`[,;/+&\s]+`)
)

// SplitHours splits a list of periods at its commas, except those between the days of one period.
func SplitHours(text string) (periods []string) {
	days := ""
	for part := range strings.SplitSeq(text, ",") {
		if !strings.ContainsAny(part, digits) {
			days += part + ","
			continue
		}
		periods = append(periods, days+part)
		days = ""
	}

	// Days without hours are kept as a period, so that Validate refuses them.
	if days != "" {
		periods = append(periods, strings.TrimSuffix(days, ","))
	}
	return periods
}

// DailyAfterDays returns the first period of a list that names no days although an earlier one does, or "".
func DailyAfterDays(list string) string {
	named := false
	for _, period := range SplitHours(list) {
		period = strings.Trim(period, ` []"'`)
		daily := strings.IndexAny(period, digits) == 0
		if daily && named {
			return period
		}
		named = named || !daily
	}
	return ""
}

// CheckHours returns an error for any mistake in a period, including those that Validate accepts because earlier versions did.
func CheckHours(text string) error {
	_, err := parseHours(text)
	return err
}

// parseHours reads a period such as "09:00-17:30" or "Mon-Wed,Fri 22:00-06:00".
func parseHours(text string) (h hours, err error) {
	h.text = strings.TrimSpace(text)
	plain := dash.ReplaceAllString(h.text, "-")
	clockAt := max(strings.IndexAny(plain, digits), 0)

	h.days, err = parseDays(plain[:clockAt])
	if err == nil {
		h.from, h.to, err = parseClock(plain[clockAt:])
	}
	if err != nil {
		const forms = `write it like "09:00-17:30", "Mon-Fri 22:00-06:00" or "Mon,Wed 18:00-24:00"`
		return h, fmt.Errorf("schedule.availability.not_during has %q: %w: %s", text, err, forms)
	}
	return h, nil
}

// parseDays reads a list of days and ranges of days. An empty text means every day.
func parseDays(text string) (days [7]bool, err error) {
	text = cmp.Or(text, "sun-sat")

	for part := range strings.FieldsSeq(daySeparator.ReplaceAllString(text, " ")) {
		firstName, lastName, isRange := strings.Cut(part, "-")
		if !isRange {
			lastName = firstName
		}
		first := weekday(firstName)
		last := weekday(lastName)
		if first < 0 || last < 0 {
			return days, fmt.Errorf("%q is not a day of the week, or a range of days", part)
		}

		for day := first; day != last; day = (day + 1) % 7 {
			days[day] = true
		}
		days[last] = true
	}

	if days == [7]bool{} {
		return days, fmt.Errorf("%q is not a day of the week", text)
	}
	return days, nil
}

// weekday returns the number of a day, or -1.
func weekday(name string) int {
	name = strings.ToLower(strings.TrimRight(name, ".:"))
	return slices.IndexFunc(dayNames[:], func(spellings []string) bool { return slices.Contains(spellings, name) })
}

// parseClock reads a range such as 18:00-24:00, in minutes since midnight.
func parseClock(text string) (from, to int, err error) {
	fromText, toText, _ := strings.Cut(text, "-")
	from = minuteOf(fromText)
	to = minuteOf(toText)
	if toText == "24:00" {
		to = 24 * 60
	}

	if from < 0 || to < 0 || from == to {
		return 0, 0, fmt.Errorf("%q is not a time range", text)
	}
	return from, to, nil
}

// minuteOf returns the minutes since midnight of a time of day, or -1.
func minuteOf(text string) int {
	clock, err := time.Parse("15:04", text)
	if err != nil {
		return -1
	}
	return clock.Hour()*60 + clock.Minute()
}

func (h hours) contains(now time.Time) bool {
	minute := now.Hour()*60 + now.Minute()
	today := int(now.Weekday())
	yesterday := (today + 6) % 7

	if h.from < h.to {
		return h.days[today] && minute >= h.from && minute < h.to
	}

	// The range crosses midnight, so it may have begun today or yesterday.
	if minute >= h.from {
		return h.days[today]
	}
	return minute < h.to && h.days[yesterday]
}
