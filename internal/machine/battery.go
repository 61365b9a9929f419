package machine

import (
	"context"
	"strings"
)

// battery reports whether the machine has a battery, and whether it runs on it now.
func (s System) battery(ctx context.Context) (present, inUse bool) {
	switch s.OS {
	case "windows":
		const noBattery = 128 // this bit is also set in "unknown"
		status := s.Power()
		present = status.BatteryFlag&noBattery == 0
		return present, present && status.ACLineStatus == 0
	case "darwin":
		text := s.ask(ctx, "pmset", "-g", "batt")
		return strings.Contains(text, "InternalBattery"), strings.Contains(text, "'Battery Power'")
	}
	mains := false
	for _, supply := range s.glob("sys/class/power_supply/*") {
		switch s.text(supply, "type") {
		case "Mains", "USB":
			mains = mains || s.text(supply, "online") == "1"
		case "Battery":
			if s.text(supply, "scope") != "Device" { // such as a mouse
				present = true
				inUse = inUse || s.text(supply, "status") == "Discharging"
			}
		}
	}
	return present, inUse && !mains
}
