package logfile

import (
	"os"
	"strings"
	"testing"
)

// A package that is renamed would otherwise lose its redaction without notice.
func TestThePackagesThatHandlePromptsExist(t *testing.T) {
	_, rest, _ := strings.Cut(handlesPrompts.String(), "(")
	names, _, _ := strings.Cut(rest, ")")
	for name := range strings.SplitSeq(names, "|") {
		if _, err := os.Stat("../" + name); err != nil {
			t.Errorf("update handlesPrompts: %v", err)
		}
	}
}
