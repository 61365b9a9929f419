package machine

import (
	"testing"
	"unsafe"

	"golang.org/x/sys/windows"
)

func TestAnExternalSSDAndACardCanBeEjected(t *testing.T) {
	// These are the offsets of RemovableMedia and BusType in winioctl.h, and values of STORAGE_BUS_TYPE.
	const (
		removableAt, busAt = 10, 28
		usb, sd, nvme      = 7, 12, 17
	)
	for name, tc := range map[string]struct {
		removable, bus byte
		want           bool
	}{
		"an external SSD": {0, usb, true},
		"a card":          {1, sd, true},
		"an internal SSD": {0, nvme, false},
		"an unknown disk": {0, 0, false},
	} {
		var disk diskDescriptor
		raw := unsafe.Slice((*byte)(unsafe.Pointer(&disk)), unsafe.Sizeof(disk))
		raw[removableAt], raw[busAt] = tc.removable, tc.bus
		if got := disk.isEjectable(); got != tc.want {
			t.Errorf("%s: got ejectable=%t, want %t", name, got, tc.want)
		}
	}
}

func TestWindowsDescribesTheDiskOfAFolder(t *testing.T) {
	folder, err := openForWatch(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer windows.CloseHandle(folder)

	if disk, err := describeDisk(folder); err != nil || disk.bus == 0 {
		t.Errorf("got bus %d and %v, want a known bus", disk.bus, err)
	}
}
