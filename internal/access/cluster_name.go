package access

import (
	"net/http"
	"path"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// clusterName is the mDNS name of the whole cluster, which package localname announces.
const clusterName = "ollamamax.local"

// isSentToCluster reports whether a request was sent to the cluster's name, so that its user has not chosen the entry node. Forging
// the Host gains nothing, because the same caller could really use that name or the machine's own.
func isSentToCluster(r *http.Request) bool {
	host, _, _ := strings.Cut(r.Host, ":")
	return strings.EqualFold(strings.TrimSuffix(host, "."), clusterName)
}

// ChangesClustersModels reports whether a request changes a model, and was sent to the cluster's name. Only a node can tell what it may change.
func ChangesClustersModels(r *http.Request) bool {
	return isSentToCluster(r) && cluster.WritesModels(path.Clean(r.URL.Path))
}
