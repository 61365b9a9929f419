package machine

import (
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// diskDescriptor is Windows' STORAGE_DEVICE_DESCRIPTOR, with room for the texts that follow it.
type diskDescriptor struct {
	_                 [10]byte
	hasRemovableMedia bool
	_                 [4]uint32
	bus               uint32
	_                 [1024]byte
}

// isEjectable goes by the bus too, because an external SSD calls itself a fixed disk.
func (d diskDescriptor) isEjectable() bool {
	const usb = 7 // BusTypeUsb
	return d.hasRemovableMedia || d.bus == usb
}

// describeDisk describes the disk that has an open file. It fails for a network share, and for a volume on several disks.
func describeDisk(file windows.Handle) (disk diskDescriptor, err error) {
	// The final path leads past junctions, by which users move a folder to another disk.
	const volumeNameGUID = 1 // VOLUME_NAME_GUID
	path := make([]uint16, windows.MAX_LONG_PATH)
	if _, err := windows.GetFinalPathNameByHandle(file, &path[0], uint32(len(path)), volumeNameGUID); err != nil {
		return disk, err
	}

	// Without any access, a volume can be opened by every user.
	name := windows.StringToUTF16Ptr(filepath.VolumeName(windows.UTF16ToString(path)))
	volume, err := windows.CreateFile(name, 0, windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE, nil, windows.OPEN_EXISTING, 0, 0)
	if err != nil {
		return disk, err
	}
	defer windows.CloseHandle(volume)

	const queryProperty = 0x2d1400 // IOCTL_STORAGE_QUERY_PROPERTY
	var query [12]byte             // a STORAGE_PROPERTY_QUERY, whose zeros ask for the descriptor
	var size uint32
	result := (*byte)(unsafe.Pointer(&disk))
	err = windows.DeviceIoControl(volume, queryProperty, &query[0], uint32(len(query)), result, uint32(unsafe.Sizeof(disk)), &size, nil)
	return disk, err
}
