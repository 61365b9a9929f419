package machine

import (
	"context"
	"errors"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/windows"
)

// folderWatch has what Windows writes to while a call of ReadDirectoryChangesW is pending.
type folderWatch struct {
	overlapped windows.Overlapped
	records    [16 << 10]byte // FILE_NOTIFY_INFORMATION; the field above aligns them
}

// watchFolder is System.WatchFolder. It keeps only the folder itself open, so that everything in it can be deleted.
func watchFolder(ctx context.Context, dir string, changed func(path string)) error {
	folder, err := openForWatch(dir)
	if err != nil {
		return &os.PathError{Op: "watch", Path: dir, Err: err}
	}
	defer windows.CloseHandle(folder)

	// Windows refuses to eject a disk on which anything is open, and an idle Ollama has nothing open there.
	if disk, _ := describeDisk(folder); disk.isEjectable() {
		return &os.PathError{Op: "watch", Path: dir, Err: errors.New("its disk can be ejected")}
	}

	var pinner runtime.Pinner
	w := new(folderWatch)
	pinner.Pin(w)
	defer pinner.Unpin()

	// Windows collects changes from the first request on, also between two requests.
	paths := []string{""}
	for err == nil {
		const kinds = windows.FILE_NOTIFY_CHANGE_FILE_NAME | windows.FILE_NOTIFY_CHANGE_DIR_NAME | windows.FILE_NOTIFY_CHANGE_LAST_WRITE
		if err := windows.ReadDirectoryChanges(folder, &w.records[0], uint32(len(w.records)), true, kinds, nil, &w.overlapped, 0); err != nil {
			return os.NewSyscallError("ReadDirectoryChangesW", err)
		}
		for _, path := range paths {
			changed(path)
		}
		paths, err = w.await(ctx, folder)
	}
	return err
}

func openForWatch(dir string) (windows.Handle, error) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return windows.InvalidHandle, err
	}

	const (
		shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
		flags    = windows.FILE_FLAG_BACKUP_SEMANTICS | windows.FILE_FLAG_OVERLAPPED
	)
	return windows.CreateFile(name, windows.FILE_LIST_DIRECTORY|windows.SYNCHRONIZE, shareAll, nil, windows.OPEN_EXISTING, flags, 0)
}

// await returns the result of the pending request, which the end of ctx cancels.
func (w *folderWatch) await(ctx context.Context, folder windows.Handle) (paths []string, err error) {
	// The handle must stay open until a cancellation has returned, because Windows reuses its number.
	cancelled := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(cancelled)
		// This fails if the request has just completed.
		_ = windows.CancelIoEx(folder, &w.overlapped)
	})

	var size uint32
	err = windows.GetOverlappedResult(folder, &w.overlapped, &size, true)
	if !stop() {
		<-cancelled
		return nil, ctx.Err()
	}

	hasOverflowed := errors.Is(err, windows.ERROR_NOTIFY_ENUM_DIR) || (err == nil && size == 0)
	if hasOverflowed {
		return []string{""}, nil
	}
	if err != nil {
		return nil, os.NewSyscallError("ReadDirectoryChangesW", err)
	}
	return w.paths(), nil
}

func (w *folderWatch) paths() (paths []string) {
	for offset := uint32(0); ; {
		record := (*windows.FileNotifyInformation)(unsafe.Pointer(&w.records[offset]))
		paths = append(paths, windows.UTF16ToString(unsafe.Slice(&record.FileName, record.FileNameLength/2)))
		if record.NextEntryOffset == 0 {
			return paths
		}
		offset += record.NextEntryOffset
	}
}
