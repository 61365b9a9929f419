package connect

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// maxRefusal is the most bytes of a node's refusal that explainRefusal reads.
const maxRefusal = 64 << 10

// ReplaceKey saves a new API key in a data directory, if the saved key has the old id. A running connect uses it within a second.
func ReplaceKey(dataDir, oldID, key string) (replaced bool, err error) {
	// A file that cannot be read is left alone, because it may have any key.
	s, _, err := readSaved(dataDir)
	if err != nil || s.Key == "" || cluster.KeyID(cluster.HashSecret(s.Key)) != oldID {
		return false, nil
	}

	s.Key = key
	s.RotatedFrom = append(s.RotatedFrom, oldID)
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return false, err
	}

	// The file is overwritten in place, because a new one would belong to root, and the service could not read it.
	file, err := os.OpenFile(filepath.Join(dataDir, File), os.O_WRONLY, 0)
	if err != nil {
		return false, err
	}
	_, err = file.Write(text)
	if err == nil {
		err = errors.Join(file.Truncate(int64(len(text))), file.Sync())
	}
	err = errors.Join(err, file.Close())
	return err == nil, err
}

// followSavedKey adopts the key that ReplaceKey has saved in the place of the current one. It ignores any other key in the file,
// which belongs to a second connect process and may have more permissions.
func (c *Connection) followSavedKey() {
	s, _, err := readSaved(c.cfg.DataDir)
	if err != nil {
		// The file may be half written, and the next call reads it again.
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(s.RotatedFrom, cluster.KeyID(cluster.HashSecret(c.saved.Key))) {
		c.saved.Key = s.Key
	}
}

// checkKey returns an error if a node refuses the saved key. Its role is not in question, because every role may list the nodes.
func (c *Connection) checkKey(ctx context.Context, url string) error {
	known := c.known()
	status, _ := c.callAPI(ctx, apiRequest{url: url + "/api/v1/nodes", key: known.Key}, new(struct{}))

	// On this route, only invalid keys get the status 429. Other failures say nothing about the key.
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests:
		return fmt.Errorf("the cluster refuses the API key that connect has saved, which may have been rotated or revoked: "+
			"run `ollamamax connect %s --token KEY` with a valid one, "+
			"or `ollamamax install --connect %[1]s --token KEY` for the service", known.URL)
	}
	return nil
}

// explainRefusal replaces the message of a response that refuses the saved key, because the client has never seen that key.
func (c *Connection) explainRefusal(ctx context.Context, url string, resp *http.Response) {
	if resp.StatusCode != http.StatusUnauthorized && resp.StatusCode != http.StatusForbidden {
		return
	}
	refusal := c.checkKey(ctx, url)
	if refusal == nil {
		return
	}

	// A read error is ignored, because the status is what counts. Where the message stands depends on the API format.
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxRefusal))
	message := cmp.Or(gjson.GetBytes(body, "error.message").Raw, gjson.GetBytes(body, "error").Raw)
	if message != "" {
		// A string always marshals.
		explained, _ := json.Marshal(refusal.Error())
		body = bytes.Replace(body, []byte(message), explained, 1)
	}

	resp.ContentLength = int64(len(body))
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	resp.Body = struct {
		io.Reader
		io.Closer
	}{bytes.NewReader(body), resp.Body}
}
