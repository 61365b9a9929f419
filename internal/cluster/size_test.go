package cluster

import "testing"

func TestASizeIsReadAsUsersWriteIt(t *testing.T) {
	for text, want := range map[string]Size{
		"0": 0, "12GB": 12e9, "12 gb": 12e9, "1.5TB": 1.5e12, "8GiB": 8 << 30, "500MB": 500e6, "64kB": 64e3, "7B": 7,
		"12G": 12e9, "8Gi": 8 << 30, "1,5 GB": 1.5e9,
	} {
		got, err := ParseSize(text)
		if err != nil || got != want {
			t.Errorf("%q is %d, want %d: %v", text, got, want, err)
		}
		if again, err := ParseSize(got.String()); err != nil || again != got {
			t.Errorf("%q is written as %q: %v", text, got, err)
		}
	}
	for _, text := range []string{"", "12", "GB", "B", "12 apples", "-1GB", "NaNGB", "1e99TB", "12GBGB", "b", "ib", "1,500GB"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q was taken for %d", text, got)
		}
	}
}

func TestAFileHasTheSizeThatOllamaLists(t *testing.T) {
	for bytes, want := range map[int64]string{
		-1: "0 B", 7: "7 B", 999: "999 B", 1000: "1.0 kB", 999_999: "999 kB", 274_302_450: "274 MB",
		2_019_393_189: "2.0 GB", 19_851_349_856: "19 GB", 4.2e12: "4.2 TB",
	} {
		if got := FormatSize(bytes); got != want {
			t.Errorf("%d bytes: got %q, want %q", bytes, got, want)
		}
	}
}

func TestMemoryIsShownInBinaryUnitsThatASettingAccepts(t *testing.T) {
	for mebibytes, want := range map[int64]string{
		-1: "0 MiB", 300: "300 MiB", 1023: "1 GiB", 4813: "4.7 GiB", 8188: "8 GiB", 12288: "12 GiB", 16380: "16 GiB", 20480: "20 GiB",
	} {
		if got := FormatMemory(mebibytes << 20); got != want {
			t.Errorf("%d MiB: got %q, want %q", mebibytes, got, want)
		}
		if parsed, err := ParseSize(want); err != nil || FormatMemory(int64(parsed)) != want {
			t.Errorf("%q as a setting: got %d bytes and the error %v, want the same size", want, parsed, err)
		}
	}
}
