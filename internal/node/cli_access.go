package node

import (
	"bytes"
	"cmp"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/atomicfile"
)

// addressFile says how commands on this machine reach the API. It is in config.Node.RunDir, or else in the data directory.
const addressFile = "api.url"

// LocalAPI returns the URL of the node that started last and wrote it into one of the folders; "" if there is none.
func LocalAPI(folders ...string) string { return newest(addressFile, folders) }

// writeAddress writes the API's URL where commands on this machine find it. The returned function deletes the file.
func (n *Node) writeAddress() (remove func()) {
	file := filepath.Join(cmp.Or(n.cfg.Node.RunDir, n.cfg.Node.DataDir), addressFile)
	if err := n.writeForCommands(file, []byte(n.scheme()+n.localAddr()+"\n")); err != nil {
		n.log.Warn("cannot write the API's address; commands on this machine need --api", "err", err)
	}
	return func() { _ = os.Remove(file) } // if the file stays, commands say that the node does not answer
}

// SecretDir is where nodes write the secrets that the commands of this machine's user need; "" if he has no home directory.
func SecretDir() string {
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, ".ollamamax", "run")
}

// secretFile is the name of the file for the API at an address, HOST:PORT.
func secretFile(address string) string {
	if runtime.GOOS == "windows" {
		address = strings.ReplaceAll(address, ":", "_")
	}
	return filepath.Base(address)
}

// LocalSecret returns the secret of the node on this machine whose API has that URL; "" if this user may not read it. Nodes leave it in SecretDir, or in the
// folders of services. The URL must have an address and no name: somebody else may listen where a name leads.
func LocalSecret(api string, services ...string) string {
	u, err := url.Parse(api)
	if err != nil {
		return ""
	}
	return newest(secretFile(u.Host), append(services, SecretDir())) // "": the node's answer says what is missing
}

// newest looks for a file in several folders and returns the text of the latest one; "" if there is none. Crashes leave old ones behind.
func newest(name string, folders []string) (text string) {
	var at time.Time
	for _, folder := range folders {
		if folder == "" {
			continue
		}
		file := filepath.Join(folder, name)
		info, err := os.Stat(file)
		if err != nil || !info.ModTime().After(at) {
			continue
		}
		if data, err := os.ReadFile(file); err == nil {
			text, at = strings.TrimSpace(string(data)), info.ModTime()
		}
	}
	return text
}

// writeSecret writes the secret where the commands of this machine's user find it. It is new at every start, so that nobody who listens on the port
// of a stopped node learns a good one. The returned function deletes the file.
func (n *Node) writeSecret() (remove func()) {
	folder, text := cmp.Or(n.cfg.Node.RunDir, SecretDir()), []byte(n.secret+"\n")
	file := filepath.Join(folder, secretFile(n.localAddr()))
	err := errors.New("there is no home directory")
	if folder != "" {
		if err = os.MkdirAll(folder, 0o700); err == nil {
			err = n.writeForCommands(file, text)
		}
	}
	if err != nil {
		file = filepath.Join(n.cfg.Node.DataDir, "secret")
		n.log.Warn("commands on this machine need --token with the text of a file in the data directory", "file", file, "why", err)
		if err := atomicfile.Write(file, text); err != nil {
			n.log.Warn("cannot write that file either", "err", err)
		}
	}
	return func() {
		if now, err := os.ReadFile(file); err == nil && bytes.Equal(now, text) { // not another node's
			_ = os.Remove(file) // if the file stays, its secret is worth nothing
		}
	}
}

// writeForCommands writes a file that the commands of this machine's user read. The folder of a service lets only that person in, who does not own the file.
func (n *Node) writeForCommands(file string, text []byte) error {
	if n.cfg.Node.RunDir != "" {
		return atomicfile.WriteShared(file, text)
	}
	return atomicfile.Write(file, text)
}
