package scenarios

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

func TestAListedNameThatAUserHasIsNotPulled(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		publishListed(t, c, "good", listedSize)
		var own string
		owner := c.Add(pullingListed(t, c), func(s *clustertest.Setup) {
			var err error
			if own, err = enginetest.WriteModel(s.Engine.Folder, "good", 1<<20, 7); err != nil {
				t.Fatal(err)
			}
		})
		c.Start(2, pullingListed(t, c, "good"))
		time.Sleep(3 * time.Minute)
		for _, r := range owner.View().Replicas("good:latest") {
			if r.Model.Digest != own {
				t.Errorf("%s has got another version", r.Node.Name)
			}
		}
		if !strings.Contains(c.Log(), "because a machine has an original") {
			t.Error("the log does not say why the model is not pulled")
		}
	})
}

func TestAListedModelThatKeepsFailingIsRarelyTried(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"missing", "corrupted"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				publishListed(t, c, "corrupted", 256<<10)
				c.Registry().Set(registrytest.Faults{Lie: true})
				c.Start(2, pullingListed(t, c, name))
				time.Sleep(30 * time.Minute)
				before := strings.Count(c.Log(), "models.pull; will retry")
				time.Sleep(30 * time.Minute)
				if tries := strings.Count(c.Log(), "models.pull; will retry") - before; tries > 2 {
					t.Errorf("%d tries in the second half hour", tries)
				}
			})
		})
	}
}

func TestTheLogSaysWhyADeletedModelIsBack(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		publishListed(t, c, "good", listedSize)
		n := c.Start(2, pullingListed(t, c, "good"))[0]
		c.Await("two replicas", hasTwoReplicas(c, "good"))
		time.Sleep(2 * time.Minute)
		before := len(c.Log())
		expect(t, 204, n.Ask("DELETE", "/api/v1/models/good", ""))
		time.Sleep(time.Minute)
		if !strings.Contains(c.Log()[before:], "models.pull") {
			t.Error("the log does not name the setting")
		}
	})
}

// A private model has no desired state until an Ollama has downloaded it with its own key.
func TestAListedModelThatOnlyOllamaCanPullIsDownloadedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		publishListed(t, c, "good", listedSize)
		c.Registry().Set(registrytest.Faults{BytesPerSecond: listedSize / 100})
		c.Serve(c.Net.AddHost("private.test"), ":80", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if isFromNode := r.Header.Get("Accept-Encoding") == "identity"; isFromNode {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			c.Registry().ServeHTTP(w, r)
		}))
		c.Start(3, pullingListed(t, c, "good"), func(s *clustertest.Setup) { s.Config.Models.Mirror = "http://private.test" })
		time.Sleep(4 * time.Minute)
		if sent := c.Registry().Total(); sent > listedSize*11/10 || !hasTwoReplicas(c, "good")() {
			t.Errorf("the registry has sent %d bytes for a model of %d; two replicas: %v", sent, listedSize, hasTwoReplicas(c, "good")())
		}
	})
}
