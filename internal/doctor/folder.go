package doctor

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// diagnoseModelFolder says if a node cannot read the model files of its Ollama. This is only a suggestion, because it is usual where
// home folders are private, as on Debian 13, and everything else works through Ollama's API.
func diagnoseModelFolder(n *cluster.Node) []Finding {
	if !cannotReadModels(n) {
		return nil
	}
	const what = "requests work, but OllamaMax cannot read Ollama's model folder, so it neither checks the files for corruption " +
		"nor splits these models"

	restart := n.HowToRestartOllamaMax()
	if n.NoService {
		restart = "stop OllamaMax on " + n.Name + ", and start it again"
	}
	return []Finding{{Where: n.Name, What: what, Remedy: howToReadModels(n, restart), Suggestion: true}}
}

// ModelFolderNote returns what `ollamamax install` says if its node cannot read Ollama's model folder, or else "".
func ModelFolderNote(n *cluster.Node) string {
	if !cannotReadModels(n) {
		return ""
	}
	return "OllamaMax cannot read Ollama's model folder, so it does not verify the files.\n" +
		"Everything else works. `ollamamax doctor` has the details.\n"
}

// cannotReadModels reports whether the model folder of a node's Ollama is unreadable, missing or unknown. A node reports its blobs as
// locked in the first two cases, and reports none at all in the last.
func cannotReadModels(n *cluster.Node) bool {
	e := n.Engine
	if !e.IsReadyOllama() || e.Ours {
		return false
	}
	if slices.ContainsFunc(n.Blobs, func(b cluster.Blob) bool { return b.State == cluster.BlobLocked }) {
		return true
	}

	// The Site is missing for a restricted API key, which is not shown the blobs either.
	if e.Site == nil {
		return false
	}
	hasFiles := func(m cluster.Model) bool { return m.Digest != "" && !cluster.CloudModel(m.Name) }
	return len(n.Blobs) == 0 && slices.ContainsFunc(n.Models, hasFiles)
}

// howToReadModels returns the steps that give a node read access to Ollama's default model folder, without the last full stop.
// restart says how to restart the node.
func howToReadModels(n *cluster.Node, restart string) string {
	restart = ". Then " + restart
	const elsewhere = ". If the models are in another folder, make it readable for OllamaMax and set engine.models_dir to it"

	switch {
	case n.Engine.Contained:
		return "Ollama runs in a container. Keep its models in a folder of the host, for example with `-v /srv/ollama:/root/.ollama`, " +
			"and set engine.models_dir to /srv/ollama/models" + restart
	case n.Engine.Site.IsRemote():
		return "Run OllamaMax on Ollama's machine, or mount Ollama's model folder on " + n.Name + " and set engine.models_dir to it"
	case n.OS == "windows" && (n.NoService || n.PerUser):
		return "Run OllamaMax as the user who runs Ollama" + elsewhere + restart
	case n.OS == "windows":
		const grant = `icacls "$HOME\.ollama\models" /grant 'NT SERVICE\ollamamax:(OI)(CI)RX'`
		return "Run `" + grant + "` in PowerShell on " + n.Name + ", as the user who runs Ollama" + elsewhere + restart
	case n.OS == "darwin":
		const allow = "If the models are on an external disk, give ollamamax Full Disk Access in System Settings > Privacy & Security"
		return allow + elsewhere + restart
	case len(n.Blobs) == 0:
		return "The folder is unknown. To change that, set engine.models_dir to it" + restart
	case n.NoService:
		return "Run `sudo chmod g+x ~ollama && sudo usermod -aG ollama $USER` on " + n.Name +
			" as the user who runs OllamaMax, and log in again" + restart
	}
	return "Run `sudo chmod g+x ~ollama && sudo usermod -aG ollama ollamamax` on " + n.Name +
		", or `setfacl -m u:ollamamax:x ~` if Ollama runs under your own account" + restart
}
