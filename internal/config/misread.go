package config

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/schedule/availability"
)

// Some values almost certainly do not mean what their author intended, but earlier releases accepted them. Such a value is refused as a
// new cluster setting. One that is already in a file or in the cluster's state stays in effect, with a warning.

// leastWithoutUnit is the smallest plausible number of tokens or bytes. A smaller one is assumed to lack its unit.
const leastWithoutUnit = 1024

// CheckMeaning returns an error if a value for the cluster would be misread. CheckShared finds all other mistakes.
func CheckMeaning(s cluster.Setting) error {
	if err := cluster.CheckNoKey(s.Name); err != nil {
		return err
	}
	c := Default()
	if c.adopt(s) != nil {
		return nil
	}
	if found := c.misread(); len(found) > 0 {
		return found[0]
	}
	return nil
}

// DailyAfterDays returns a period that seems to share the days before it, as in "Mon-Fri 09:00-12:00, 13:00-17:00", or "".
// Such a period applies daily, which may be intended.
func DailyAfterDays(s cluster.Setting) string {
	if s.Name != "schedule.availability.not_during" {
		return ""
	}
	return availability.DailyAfterDays(s.Value)
}

// warnOfMisread adds a warning for each value of the file that would be misread.
func (c *Config) warnOfMisread() {
	found := c.misread().placed(c.Sources)
	for _, err := range found[:min(len(found), maxMistakes)] {
		c.Warnings = append(c.Warnings, err.Error())
	}
}

func (c *Config) misread() (f findings) {
	const fewTokens = "%s is only %d tokens, so no context window would grow: write %[2]dk if you mean thousands"
	f.add(lacksUnit(int64(c.Context.Max)), fewTokens, "context.max", c.Context.Max)
	for _, model := range slices.Sorted(maps.Keys(c.Context.Models)) {
		tokens := c.Context.Models[model]
		f.add(lacksUnit(int64(tokens)), fewTokens+", or 0 to keep it from growing", "context.models."+model, tokens)
	}
	f.addFewBytes("", reflect.ValueOf(c).Elem())
	if c.Schedule.Availability.Validate() == nil { // otherwise that is the error
		for _, text := range c.Schedule.Availability.NotDuring {
			f.join(availability.CheckHours(text))
		}
	}
	return f
}

// addFewBytes finds the sizes and rates of a section that lack their unit.
func (f *findings) addFewBytes(prefix string, section reflect.Value) {
	settings := settingsOf(section)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		switch setting := settings[name]; {
		case name == "": // a field that is no setting
		case setting.Kind() == reflect.Struct:
			f.addFewBytes(prefix+name+".", setting)
		case setting.Type() == reflect.TypeFor[int64](), setting.Type() == reflect.TypeFor[cluster.Size]():
			if n := setting.Int(); lacksUnit(n) {
				f.join(fmt.Errorf("%s%s is only %d bytes: add a unit, as in %[3]dMB", prefix, name, n))
			}
		}
	}
}

func lacksUnit(n int64) bool { return n > 0 && n < leastWithoutUnit }
