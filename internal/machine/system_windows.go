package machine

import (
	"os"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// withWindows adds the calls that only Windows has.
func withWindows(s System) System {
	s.Adapters = adapters
	s.WatchFolder = watchFolder
	s.Power = powerStatus
	return s
}

// programFolders returns the path prefixes to try for a program: "" for the PATH, and the folders of new and old NVIDIA drivers.
func programFolders() []string {
	return []string{"", os.Getenv("SystemRoot") + `\System32\`, os.Getenv("ProgramFiles") + `\NVIDIA Corporation\NVSMI\`}
}

func powerStatus() PowerStatus {
	// The blank fields pad the struct to the size of SYSTEM_POWER_STATUS.
	var status struct {
		PowerStatus
		_ [2]byte
		_ [2]uint32
	}

	call := windows.NewLazySystemDLL("kernel32.dll").NewProc("GetSystemPowerStatus")
	if ok, _, _ := call.Call(uintptr(unsafe.Pointer(&status))); ok == 0 {
		const unknown = 255
		return PowerStatus{ACLineStatus: unknown, BatteryFlag: unknown}
	}
	return status.PowerStatus
}

// adapters lists the display adapters that are present. The registry alone would also list those that were removed.
func adapters() (found []Adapter) {
	// This is GUID_DEVCLASS_DISPLAY, the device class of display adapters.
	display := windows.GUID{Data1: 0x4d36e968, Data2: 0xe325, Data3: 0x11ce, Data4: [8]byte{0xbf, 0xc1, 0x08, 0x00, 0x2b, 0xe1, 0x03, 0x18}}
	set, err := windows.SetupDiGetClassDevsEx(&display, "", 0, windows.DIGCF_PRESENT, 0, "")
	if err != nil {
		return nil
	}
	defer set.Close()

	for i := range cluster.MaxAccelerators {
		device, err := set.EnumDeviceInfo(i)
		if err != nil {
			break
		}

		// A value that cannot be read stays zero, which means unknown. An adapter without an ID is ignored later.
		var a Adapter
		a.ID, _ = set.DeviceInstanceID(device)
		if handle, err := set.OpenDevRegKey(device, windows.DICS_FLAG_GLOBAL, 0, windows.DIREG_DRV, windows.KEY_READ); err == nil {
			key := registry.Key(handle)
			a.Name, _, _ = key.GetStringValue("DriverDesc")
			a.Memory, _, _ = key.GetIntegerValue("HardwareInformation.qwMemorySize")
			key.Close()
		}
		found = append(found, a)
	}
	return found
}
