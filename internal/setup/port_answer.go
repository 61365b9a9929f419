package setup

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/service"
)

// The port is taken only after the service is installed, and an upgrade asks no questions. So a command that is interrupted in between
// leaves a record of the user's yes, and the next one asks again.

func portAnswerRecord(s service.Service) string {
	return filepath.Join(filepath.Dir(s.Config), "port-wanted")
}

// askAboutPort returns who is asked whether to take port 11434.
func (in *installation) askAboutPort() User {
	if exists(portAnswerRecord(in.service)) {
		return in.User
	}
	return in.ask
}

// recordPortAnswer writes the record if the port is to be taken without --take-port. A repeated command has its flag again.
func (in *installation) recordPortAnswer() error {
	if in.portAction == leavePort || in.request.TakePort != "" {
		return nil
	}
	return in.Disk.Write(portAnswerRecord(in.service), nil)
}

// endPortChange waits until the node serves the port that it has taken, and deletes the record unless the app has failed to move.
func (in *installation) endPortChange(ctx context.Context) error {
	if in.portAction == moveApp && in.Desktop.Stage() != service.AppMoved {
		return nil
	}
	return errors.Join(in.awaitServedPort(ctx, in.cfg), in.Disk.RemoveAll(portAnswerRecord(in.service)))
}
