package exemption

import "testing"

func TestTheReportSumsProcessesAndListsUnusedExemptions(t *testing.T) {
	t.Cleanup(func() { clear(declared) })
	used, unused := New("used", "It happens."), New("unused", "It never happens.")
	if !used.Applies(true) || unused.Applies(false) {
		t.Error("got another result from Applies, want its condition")
	}

	counts := Applied()
	counts.Add(Counts{"used": 2})
	want := "       0 unused: It never happens.\n       3 used: It happens.\n"
	if got := counts.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
