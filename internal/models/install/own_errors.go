package install

import (
	"errors"
	"regexp"
	"strings"
)

// Ollama reports a failed pull only as text. An error that this file does not recognize is final, as it is with Ollama alone.

var errNoManifest = errors.New("sent no manifest")

// outageError is the last error of a download that has waited in vain for an outage to end.
type outageError struct{ error }

func (e outageError) Unwrap() error { return e.error }

var (
	// registryStatus finds the HTTP status with which a registry has responded.
	registryStatus = regexp.MustCompile(`(?:^|: |status )([45]\d\d)(?::|$)`)
	networkFailure = regexp.MustCompile(`(dial|read|write|proxyconnect) tcp|lookup |EOF$|timeout|deadline exceeded|` +
		`connection (refused|reset)|stream error|http2: |download (stalled|too slow)`)

	// wrongRedirect matches if a registry does not respond to a blob's URL with the redirect that Ollama insists on.
	wrongRedirect = regexp.MustCompile(`no Location header|unexpected status code [23]`)
	// unsuitedMirror matches if a mirror redirects into the LAN, or ignores ranges.
	unsuitedMirror = regexp.MustCompile(`blocked redirect|redirect target not allowed|digest mismatch`)

	// fullDisk matches the messages of Linux, macOS and Windows.
	fullDisk = regexp.MustCompile(`no space left on device|dis[ck] quota exceeded|not enough space on the disk|The disk is full`)
)

// statusNeedsNewerOllama is how a registry refuses an Ollama that is too old for a model.
const statusNeedsNewerOllama = "412"

// CannotRead reports whether a pull has failed because Ollama cannot use a registry from which the node has just got the manifest.
func CannotRead(err error, isMirror bool) bool {
	if errors.As(err, new(outageError)) {
		return false
	}

	text := engineText(err)
	lacksAccess := lacksManifest(err) && statusIn(text) != statusNeedsNewerOllama
	failsAtMirror := lacksAccess || unsuitedMirror.MatchString(text)
	return wrongRedirect.MatchString(text) || (isMirror && failsAtMirror)
}

// IsDiskFull reports whether the engine has run out of disk space.
func IsDiskFull(err error) bool { return fullDisk.MatchString(engineText(err)) }

// isOutage reports whether a pull has failed because of the network, or because the registry is unavailable.
func isOutage(err error) bool {
	text := engineText(err)
	if status := statusIn(text); status != "" {
		return strings.HasPrefix(status, "5")
	}
	return networkFailure.MatchString(text) || errors.Is(err, errNoManifest)
}

// lacksManifest reports whether a pull has failed before the engine had the manifest.
func lacksManifest(err error) bool {
	return errors.Is(err, errNoManifest) || strings.HasPrefix(engineText(err), "pull model manifest:")
}

func engineText(err error) string {
	if engineErr, ok := errors.AsType[*EngineError](err); ok {
		return engineErr.Text
	}
	return ""
}

func statusIn(text string) string {
	if match := registryStatus.FindStringSubmatch(text); match != nil {
		return match[1]
	}
	return ""
}
