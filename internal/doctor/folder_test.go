package doctor

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestTheDoctorSaysWithoutAWarningThatNobodyVerifiesTheModels(t *testing.T) {
	locked := func(n *cluster.Node) { n.Blobs[0].State = cluster.BlobLocked }
	for name, tc := range map[string]struct {
		change func(*cluster.Node)
		want   string // a part of the next step; "": no finding
	}{
		"readable":               {func(*cluster.Node) {}, ""},
		"unreadable or missing":  {locked, "`sudo chmod g+x ~ollama"},
		"in a user's home":       {locked, "`setfacl -m u:ollamamax:x ~`"},
		"unknown":                {func(n *cluster.Node) { n.Blobs = nil }, "engine.models_dir"},
		"during a pull":          {func(n *cluster.Node) { n.Blobs = append(n.Blobs, cluster.Blob{State: cluster.BlobLocked}) }, "chmod"},
		"without the service":    {func(n *cluster.Node) { locked(n); n.NoService = true }, "usermod -aG ollama $USER`"},
		"on Windows, by hand":    {func(n *cluster.Node) { locked(n); n.OS, n.NoService = "windows", true }, "Run OllamaMax as the user"},
		"on Windows":             {func(n *cluster.Node) { locked(n); n.OS = "windows" }, "icacls"},
		"on macOS":               {func(n *cluster.Node) { locked(n); n.OS = "darwin" }, "Full Disk Access"},
		"in a container":         {func(n *cluster.Node) { locked(n); n.Engine.Contained = true }, ":/root/.ollama`"},
		"on another machine":     {func(n *cluster.Node) { locked(n); n.Engine.Site.Machine = "" }, "Run OllamaMax on Ollama's machine"},
		"no known address":       {func(n *cluster.Node) { locked(n); n.Engine.Site = nil }, "chmod"},
		"details are hidden":     {func(n *cluster.Node) { n.Blobs, n.Engine.Site = nil, nil }, ""},
		"no models":              {func(n *cluster.Node) { n.Blobs, n.Models = nil, nil }, ""},
		"only a cloud model":     {func(n *cluster.Node) { n.Blobs, n.Models[0].Name = nil, "m:cloud" }, ""},
		"another kind of engine": {func(n *cluster.Node) { n.Blobs = nil; abilitytest.SetKind(n.Engine, cluster.LlamaServer) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := pcWith(rtx(cluster.Used), 10e9)
			n.OS, n.Engine.Site = "linux", &cluster.Site{IP: "127.0.0.1", Machine: "pc"}
			n.Models, n.Blobs = []cluster.Model{{Name: "m", Digest: "1"}}, []cluster.Blob{{State: cluster.BlobWhole}}
			tc.change(n)
			var out strings.Builder
			wrong := report(&out, Diagnose(api.Status{Quorum: true, Nodes: []*cluster.Node{n}}, api.Network{}, nil))
			_, advice, says := strings.Cut(out.String(), "ok    pc: requests work, but OllamaMax cannot read")
			if wrong != 0 || strings.Contains(out.String(), "WARN") || says != (tc.want != "") || !strings.Contains(advice, tc.want) {
				t.Errorf("%d problems:\n%s", wrong, out.String())
			}
			if n.NoService && strings.Contains(advice, " ollamamax") {
				t.Errorf("got %q, want neither the account nor the service ollamamax", advice)
			}
			if note := ModelFolderNote(n); strings.Contains(note, "`ollamamax doctor`") != says || strings.Contains(note, "sudo") {
				t.Errorf("install says %q, want it to name the doctor only if that has a remedy", note)
			}
		})
	}
}
