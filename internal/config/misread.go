package config

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/schedule/availability"
)

// Some values almost certainly do not mean what their author intended, but earlier releases accepted them. Such a value is refused as a
// new cluster setting. One that is already in a file or in the cluster's state stays in effect, with a warning.

// minWithoutUnit is the smallest plausible number of bytes. A smaller one is assumed to lack its unit.
const minWithoutUnit = 1024

// CheckMeaning returns an error if a value for the cluster would be misread or ignored. CheckShared finds all other mistakes.
func CheckMeaning(s cluster.Setting) error {
	if err := cluster.CheckNoKey(s.Name); err != nil {
		return err
	}

	if why := WhyRetired(s.Name); why != "" {
		return errors.New(why)
	}

	// A value that cannot be applied at all is left for CheckShared to report.
	c := Default()
	if c.applyShared(s) != nil {
		return nil
	}
	if found := c.misread(); len(found) > 0 {
		return found[0]
	}
	return nil
}

// DailyAfterDays returns a period of not_during that has no days but follows one that has, or "". In "Mon-Fri 09:00-12:00, 13:00-17:00",
// the second period seems to be for Monday to Friday, but applies daily. That is not an error, because it may be intended.
func DailyAfterDays(s cluster.Setting) string {
	if s.Name != "schedule.availability.not_during" {
		return ""
	}
	return availability.DailyAfterDays(s.Value)
}

// warnOfMisread adds a warning for each value of the file that would be misread.
func (c *Config) warnOfMisread() {
	found := c.misread().withSources(c.Sources)
	for _, err := range found[:min(len(found), maxMistakes)] {
		c.Warnings = append(c.Warnings, err.Error())
	}
}

// misread returns an error for each value that probably does not mean what its author intended.
func (c *Config) misread() (f findings) {
	f.addSizesWithoutUnit("", reflect.ValueOf(c).Elem())

	// Invalid hours are already reported by Validate.
	if c.Schedule.Availability.Validate() == nil {
		for _, text := range c.Schedule.Availability.NotDuring {
			f.join(availability.CheckHours(text))
		}
	}
	return f
}

// addSizesWithoutUnit finds the sizes and rates of a section that lack their unit.
func (f *findings) addSizesWithoutUnit(prefix string, section reflect.Value) {
	settings := settingsOf(section)
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		// A field without a YAML name is not a setting.
		if name == "" {
			continue
		}

		setting := settings[name]
		if setting.Kind() == reflect.Struct {
			f.addSizesWithoutUnit(prefix+name+".", setting)
			continue
		}

		// All settings of type int64 are bytes, or bytes a second.
		isBytes := setting.Type() == reflect.TypeFor[int64]() || setting.Type() == reflect.TypeFor[cluster.Size]()
		if isBytes && lacksUnit(setting.Int()) {
			f.join(fmt.Errorf("%s%s is only %d bytes: add a unit, as in %[3]dMB", prefix, name, setting.Int()))
		}
	}
}

func lacksUnit(n int64) bool { return n > 0 && n < minWithoutUnit }
