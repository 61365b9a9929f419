package datadir

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/split/lend"
)

// Files and folders of a data directory. Packages member and engine name their own.
const (
	Peers     = "peers"                // the last report of each peer
	Ledger    = "ledger"               // who used and changed what
	Split     = "split"                // for the engines of split models
	Lent      = "lent.json"            // how much memory the owner has offered for split models in the web UI
	Owner     = "owner-settings.json"  // the settings that the owner has changed on the running node
	Reserved  = "reserved.json"        // until when the owner has reserved the machine
	Faults    = "faults.json"          // the incidents
	Versions  = "engine-versions.json" // the versions that the engines had
	Forecasts = "forecasts.json"       // which forecasts came true
	Remedies  = "remedies.json"        // what this machine has done against faults
	Absences  = "absences.json"        // how often this machine was off
	Alerts    = "alerts.json"          // the faults whose end has yet to be sent to the webhook
	Loaded    = "loaded.json"          // which loaded models are the cluster's
	LastUsed  = "last-used.json"       // when each model was last used
	Speeds    = "speeds.json"          // how fast each engine was
	Spool     = "spool"                // the records of the models, and the files in transit

	Uninstalling = "uninstalling" // `ollamamax uninstall` has begun to remove this node

	bootFile = "boot"
)

// entry says what a change of installation does with a file, or with a folder and all in it that has no entry of its own.
type entry struct {
	name      string
	moves     condition // it goes with its node to another data directory
	deletable condition // it goes when its node is uninstalled, or has moved away
}

// A condition holds for a data directory, or does not.
type condition func(dir string) bool

func always(string) bool { return true }
func never(string) bool  { return false }

// entries lists all that a node writes into its data directory. They are copied in this order, and deleted in the reverse order, so an
// unfinished copy or deletion still has the identity that shows whose it is.
var entries = []entry{
	// name, moves, deletable
	{Uninstalling, never, always},
	{member.IdentityFile, always, always},
	{member.RaftFolder, always, always},
	{member.RaftFolder + "-old", always, always},
	{member.KeysFile, always, always},
	{bootFile, always, always},
	{"tls.crt", always, always},
	{"tls.key", always, always},
	{Ledger, always, always},
	{Peers, always, always},
	{Lent, always, always},
	{Owner, always, always},
	{Reserved, always, always},
	{Faults, always, always},
	{Versions, always, always},
	{Forecasts, always, always},
	{Remedies, always, always},
	{Absences, always, always},
	{Alerts, always, always},
	{Loaded, always, always},
	{LastUsed, always, always},
	{Speeds, always, always},
	{engine.HeldFile, always, always},
	{engine.AddedFile, always, always},
	{engine.AddedFile + ".damaged", always, always},
	{engine.OthersFolder, always, always},

	// The blobs are downloads that can be repeated, except while a repair has deleted their model from the engine.
	{Spool, always, always},
	{filepath.Join(Spool, "blobs"), isRestoring, always},

	// These belong to one run of the node, or are caches.
	{member.IdentityFile + ".next", never, always},
	{addressFile, never, always},
	{restartFile, never, always},
	{"run", never, always},
	{"secret", never, always},
	{"engine.json", never, always},
	{Split, never, always},
	{lend.Folder, never, always},
	{logfile.Folder, never, always},
	{slotfolder.Name, never, hasOnlyCaches},

	// Earlier releases kept the texts that users had edited here.
	{"damaged-layers", never, never},

	// The membership comes last, because it marks a copy as complete.
	{member.File, always, always},
}

// isRestoring reports whether the spool has the only copy of a model.
func isRestoring(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, Spool, "away.json"))
	return err == nil
}

func hasOnlyCaches(dir string) bool { return !slotfolder.HasOthers(slotfolder.Own(dir)) }

func hasEntry(name string) bool {
	return slices.ContainsFunc(entries, func(e entry) bool { return e.name == name })
}

// Files returns the names of a node's files and folders in its data directory, without its models.
func Files() (names []string) {
	for _, e := range entries {
		names = append(names, e.name)
	}
	return names
}

// Deletable returns those of Files that contain none of a user's files in this data directory, in the order in which to delete them.
func Deletable(dir string) (names []string) {
	for _, e := range slices.Backward(entries) {
		if e.deletable(dir) {
			names = append(names, e.name)
		}
	}
	return names
}

// Foreign returns the name of an entry in a folder that no node would have created; "" if there is none.
func Foreign(folder string) string {
	// A folder that does not exist yet has no entries.
	found, _ := sharedfile.ReadDir(folder)

	// The engine creates "models", and the file system "lost+found".
	known := append(Files(), "models", "lost+found")
	for _, e := range found {
		if !slices.Contains(known, e.Name()) {
			return e.Name()
		}
		// A user may have something that only shares its name with the folder of the KV caches.
		if e.Name() == slotfolder.Name && slotfolder.Taken(slotfolder.Own(folder)) {
			return e.Name()
		}
	}
	return ""
}
