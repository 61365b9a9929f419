package main

import (
	"context"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
	"github.com/ollamamax/ollamamax/internal/portproxy"
	"github.com/ollamamax/ollamamax/internal/service"
)

// examineTakenPort returns a finding if the port that was taken over from Ollama's systemd service does not lead to the node.
func examineTakenPort(ctx context.Context) []doctor.Finding {
	port, hasMoved := service.TakenPort()
	finding := doctor.Finding{Where: "this machine"}
	if !hasMoved {
		if !service.HasOllamaPort() || !service.IsOllamaRunning(ctx) {
			return nil
		}
		finding.What = "Requests to Ollama's port bypass the node, because the port could not be taken when Ollama started"
		finding.Remedy = "Run `sudo ollamamax install --take-port`, which takes it or says why it cannot"
		finding.Warning = true
		return []doctor.Finding{finding}
	}

	response, err := probeTakenPort(ctx, hostaddr.Local(port.Listen))
	switch {
	case socket.Refused(err):
		finding.What = "Nothing serves port 11434"
		finding.Remedy = "Run `" + thisService().Restart + "`"
	case err != nil || response.Header.Get(portproxy.BypassHeader) == "":
		return nil
	case response.StatusCode == http.StatusBadGateway:
		finding.What = "Requests to port 11434 fail, because neither the node nor Ollama responds"
		finding.Remedy = startMovedOllama
	default:
		finding.What = "Requests to port 11434 bypass the node: this machine's Ollama serves them alone, without failover or other nodes' models"
		finding.Remedy = "They use the cluster again as soon as the node responds. To restart it, run `sudo systemctl restart ollamamax`"
		finding.Warning = true
	}
	return []doctor.Finding{finding}
}

// probeTakenPort returns a response of that port, without its body. The route only reads, so the node does not audit the request.
// The method is OPTIONS, because the proxy drops a GET that nobody serves, and a POST keeps the machine awake.
func probeTakenPort(ctx context.Context, address string) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return requestHeader(ctx, http.MethodOptions, "http://"+address+"/api/version")
}

// requestHeader sends an empty request on a new connection, ignoring HTTP_PROXY, and closes the response's body.
func requestHeader(ctx context.Context, method, url string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return nil, err
	}

	direct := &http.Transport{DialContext: netx.System{}.Dial, DisableKeepAlives: true}
	response, err := direct.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	return response, response.Body.Close()
}

const startMovedOllama = "Run `sudo systemctl start ollama`. Port 11434 stays taken, so an Ollama in a terminal needs " +
	"`OLLAMA_HOST=" + netx.MovedOllama + " ollama serve`. If Ollama needs its port back, run `sudo ollamamax install --take-port=false`"

// examineMovedOllama says how to start this machine's Ollama, if it has moved and is not running.
func examineMovedOllama(self *cluster.Node) []doctor.Finding {
	_, hasMoved := service.TakenPort()
	if !hasMoved || self.Engine == nil || self.Engine.Cause != cluster.CauseRefused {
		return nil
	}
	what := "nothing listens on " + netx.MovedOllama + ", where Ollama has moved"
	return []doctor.Finding{{Where: self.Name, What: what, Remedy: startMovedOllama}}
}
