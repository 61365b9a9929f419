package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func (l *library) writeMLX(folder string, edition uint64) (digest string) {
	l.t.Helper()
	digest, err := enginetest.WriteMLXModel(folder, "m", editionSize, 100+edition)
	if err != nil {
		l.t.Fatal(err)
	}
	return digest
}

// addMLXAsUser is addAsUser for the MLX variant of m.
func (l *library) addMLXAsUser(n *clustertest.Node, edition uint64) (digest string) {
	digest = l.writeMLX(l.folders[n.Name], edition)
	l.Await("the user's model", func() bool { return l.digestOn(n, "m") == digest })
	return digest
}

// publishVariants has the registry serve a list of two variants as m. Each edition of a variant has other weights.
func (l *library) publishVariants(ggufEdition, mlxEdition uint64) (gguf, mlx string) {
	l.t.Helper()
	dir := l.Registry().Dir
	file := filepath.Join(dir, "manifests", manifest.DefaultHost, "library", "m", "latest")
	moveToBlobs := func(digest string) error { return os.Rename(file, filepath.Join(dir, "blobs", "sha256-"+digest)) }

	gguf = l.publish("m", ggufEdition)
	ggufErr := moveToBlobs(gguf)
	mlx = l.writeMLX(dir, mlxEdition)
	mlxErr := moveToBlobs(mlx)

	const list = `{"mediaType":%q,"manifests":[{"digest":"sha256:%s","runner":"mlx"},{"digest":"sha256:%s","runner":"llamacpp"}]}`
	err := os.WriteFile(file, fmt.Appendf(nil, list, manifest.ListMediaType, mlx, gguf), 0o600)
	if err := errors.Join(ggufErr, mlxErr, err); err != nil {
		l.t.Fatal(err)
	}
	return gguf, mlx
}

func TestUpdateUpdatesEachVariant(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		l.publishVariants(1, 1)
		command(l.t, l.a, "pull m --nodes a", 0)
		command(l.t, l.a, "place m --nodes a,b,c --replicas 1", 0)
		l.addMLXAsUser(l.b, 1)
		l.addMLXAsUser(l.c, 1)
		l.update(l.a, "update", api.UpdateCurrent)

		gguf, mlx := l.publishVariants(2, 2)
		sent := l.Registry().Total()
		tr.run(l.a, "update --check", 0)
		l.update(l.a, "update", api.UpdateDone)
		l.want("m", gguf, mlx, mlx)
		if sent = l.Registry().Total() - sent; sent > 2*editionSize+10*configReads {
			l.t.Errorf("the registry has sent %d bytes, want each variant of %d once", sent, editionSize)
		}

		// Only the MLX variant changes, and a Mac is the entry node.
		_, mlx = l.publishVariants(2, 3)
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 20 << 10})
		l.update(l.b, "update", api.UpdateDone)
		l.want("m", gguf, mlx, mlx)

		// A Mac that is off keeps its variant until the next update.
		l.c.Stop()
		time.Sleep(20 * time.Second)
		older := mlx
		gguf, mlx = l.publishVariants(4, 4)
		tr.run(l.a, "update", 0)
		l.c.Start()
		time.Sleep(time.Minute)
		l.want("m", gguf, mlx, older)
		l.update(l.a, "update", api.UpdateDone)
		l.want("m", gguf, mlx, mlx)
	})
}

func TestAnOriginalInAnotherVariantIsUpdatedOnlyAfterAConfirmation(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.publishVariants(1, 1)
		command(l.t, l.a, "pull m --nodes a", 0)
		own := l.addMLXAsUser(l.b, 7)
		gguf, mlx := l.publishVariants(2, 2)

		newTranscript(l.t).run(l.c, "update", 1)
		l.want("m", gguf, own, "")
		l.update(l.c, "update --yes", api.UpdateDone)
		l.want("m", gguf, mlx, "")
	})
}

func TestAVariantThatTheRegistryLacksIsSkipped(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.a, "m", 1)
		own := l.addMLXAsUser(l.b, 1)
		gguf := l.publish("m", 2)
		newTranscript(l.t).run(l.c, "update --yes", 0)
		l.want("m", gguf, own, "")
	})
}

func TestTheWebUIUpdatesEachVariantInTheBackground(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.publishVariants(1, 1)
		l.addAsUser(l.a, "m", 1)
		l.addMLXAsUser(l.b, 1)
		gguf, mlx := l.publishVariants(2, 2)
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 50 << 10})

		if got := l.c.Ask("POST", updatesPath, `{}`); !strings.Contains(got.Body, `"state":"begun"`) {
			l.t.Fatalf("got %s, want an update that has begun", got.Body)
		}
		l.want("m", gguf, mlx, "")
	})
}

func TestAnUpdateKeepsMLXAsTheDesiredVariant(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.publishVariants(1, 1)
		l.addMLXAsUser(l.a, 1)
		command(l.t, l.a, "place m --nodes a", 0)
		l.addAsUser(l.b, "m", 1)

		gguf, mlx := l.publishVariants(1, 2)
		l.update(l.c, "update m --yes", api.UpdateDone)
		l.want("m", mlx, gguf, "")
		gguf, mlx = l.publishVariants(3, 3)
		l.update(l.c, "update m --yes", api.UpdateDone)
		l.want("m", mlx, gguf, "")
		if desired := l.model("m").Raw; strings.Count(desired, mlx) < 2 {
			l.t.Errorf("got %s, want the desired digest %s", desired, mlx)
		}
	})
}

func TestAnUpdateKeepsAVariantThatAUserChangesMeanwhile(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		tr := newTranscript(l.t)
		l.addAsUser(l.a, "m", 1)
		l.addMLXAsUser(l.b, 7)
		gguf, _ := l.publishVariants(2, 2)
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 20 << 10})

		// The user's first change comes during the download of the GGUF, and the second during that of the MLX variant.
		for i, after := range []time.Duration{10 * time.Second, 5 * time.Second} {
			own := make(chan string, 1)
			time.AfterFunc(after, func() { own <- l.writeMLX(l.folders["b"], uint64(8+i)) })
			tr.run(l.c, "update --yes", 1)
			l.want("m", gguf, <-own, "")
		}
	})
}

func TestAnUpdatedVariantIsNotCalledOutdated(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.a, "m", 1)
		l.addMLXAsUser(l.b, 7)
		l.publishVariants(2, 2)
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 50 << 10})

		wantField(l.t, l.b, "update --yes", "models.0.[state,outdated.#]", `["updated",0]`)
	})
}

func TestAnUpdateDoesNotBringBackAVariantThatAUserDeletesMeanwhile(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.addAsUser(l.a, "m", 1)
		l.addMLXAsUser(l.b, 7)
		gguf, _ := l.publishVariants(2, 2)
		l.Registry().Set(registrytest.Faults{BytesPerSecond: 20 << 10})

		time.AfterFunc(10*time.Second, func() {
			_ = os.Remove(filepath.Join(l.folders["b"], "manifests", manifest.DefaultHost, "library", "m", "latest"))
		})
		newTranscript(l.t).run(l.c, "update --yes", 1)
		l.want("m", gguf, "", "")
	})
}
