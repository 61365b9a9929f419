package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// Hurry makes a stopping node skip its delay and abort the running responses, instead of waiting for them.
func (n *Node) Hurry() { n.hurry() }

// Run serves until ctx ends or a component fails. It then shuts the node down in an order that loses no request:
//  1. For node.stop_delay, the node serves as usual but reports that it is not ready, so that a load balancer takes it out.
//  2. It tells the other nodes that it is stopping, so that they send it no new requests.
//  3. It waits up to node.stop_grace for the running responses, and saves their KV caches.
//  4. It hands over its leadership and its vote, for which it must still be connected to the other nodes.
//  5. It stops its components, including the heartbeats and the engine, which the earlier phases needed.
func (n *Node) Run(ctx context.Context) error {
	// The components outlive ctx, and run until phase 5.
	componentsCtx, stopComponents := context.WithCancel(context.WithoutCancel(ctx))
	defer stopComponents()
	group, groupCtx := errgroup.WithContext(ctx)

	n.pace.Activate()
	n.settings.Sync()
	n.start(periodic.WithPace(componentsCtx, &n.pace), group)

	// All members must know a new node before its API responds.
	if n.newMember {
		n.member.Introduce(groupCtx)
	}

	// The files are written first, because a command that has waited for the API reads them at once.
	n.writeAPIFiles()
	n.startGate.open()
	group.Go(func() error { return <-n.serverResult })

	n.log.Info("serving", "api", n.scheme()+hostaddr.Local(n.Addr()), "listen", n.Addr(), "engine", n.engine.Where(),
		"data_dir", n.cfg.Node.DataDir, "id", n.id, "version", n.version)
	n.logAccess()
	if n.newMember {
		n.logMissingModels()
	}

	<-groupCtx.Done()
	limits := n.settings.Current().Node

	// A vote that has moved does not come back, so a restart would change which machine the cluster depends on.
	keepsVote := datadir.IsRestarting(n.cfg.Node.DataDir) && n.member.HandOverMovesVote()

	// 1. Report that the node is not ready. If a component has failed, there is no delay.
	n.unready.Store(true)
	wasToldToStop := ctx.Err() != nil
	if wasToldToStop {
		n.delayStop(limits.StopDelay)
	}

	// 2. Tell the other nodes.
	n.stopping.Store(true)
	n.gateway.EndSpeedProbes()
	n.pace.Activate()
	n.heartbeats.Notify()
	if !keepsVote {
		n.member.AnnounceStop()
	}
	announcedAt := time.Now()

	// 3. Finish the running responses. The API's port closes here, so the files that lead to it are removed first.
	n.removeAPIFiles()
	n.endResponses(componentsCtx, limits.StopGrace)
	n.saveKVCaches(componentsCtx)
	n.saveLastClaims(componentsCtx)

	// 4. Hand over the leadership and the vote. Where nodes join with a secret, an orchestrator may stop several at once.
	isScalable := n.cfg.Cluster.Secret != ""
	if isScalable {
		n.awaitOtherStops(announcedAt)
	}
	if !keepsVote {
		n.member.HandOver(componentsCtx)
	}

	// 5. Stop the components.
	stopComponents()
	err := group.Wait()
	n.handlers.Wait()
	return errors.Join(err, n.close())
}

// start runs each component in its own goroutine until ctx ends. Only the API's server is not started here, because Open has done that.
func (n *Node) start(ctx context.Context, group *errgroup.Group) {
	// If one of these returns an error, the node shuts down.
	mayFail := []func(context.Context) error{
		n.engines.Run,
		n.models.Run,
		n.lender.Run,
		n.splitMeter.Run,
		n.linkMeter.Run,
		n.promptCache.Run,
		n.meshHost.Run,
		n.finder.Run,
		n.heartbeats.Run,
		n.member.Run,
		n.member.ServeNewcomers,
		n.serveOllamaPort,
	}
	for _, run := range mayFail {
		group.Go(func() error { return run(ctx) })
	}

	cacheShows := func(ctx context.Context) { n.gateway.CacheShows(ctx, n.viewChanged) }
	cannotFail := []func(context.Context){
		n.presence.Run,
		n.waker.Run,
		n.sleeper.Run,
		n.fallbacks.Run,
		n.local.Run,
		n.ledgers.Run,
		n.history.Own.Run,
		n.watchIdleness,
		n.persistLastUsed,
		n.runRounds,
		n.settings.FollowCluster,
		cacheShows,
		n.view.Run,
		n.health.Run,
		n.signals.Run,
		n.garbage.Run,
		n.incidents.Run,
		n.forecasts.Run,
		n.healWorker.Run,
		n.machine.Run,
		n.gateway.Run,
		n.runSplit,
		n.watchAvailability,
		n.publishMDNSName,
		n.persistSpeeds,
		n.reportDemand,
		n.watchCache,
		n.watchOpenPort,
		n.survey.Run,
		n.settings.Run,
		n.webhook.Run,
		n.retrySignOuts,
	}
	for _, run := range cannotFail {
		group.Go(func() error {
			run(ctx)
			return nil
		})
	}

	group.Go(func() error { return serve(n.peerHTTP, n.peerListener) })
}

// serve runs an HTTP server, and returns nil after an orderly shutdown.
func serve(s *http.Server, l net.Listener) error {
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s: %w", l.Addr(), err)
	}
	return nil
}

// close releases what Open has acquired. It also works on a node that Open has built only in part.
func (n *Node) close() error {
	var errs []error
	if n.member != nil {
		errs = append(errs, n.member.Close())
	}
	if n.models != nil {
		errs = append(errs, n.models.Close())
	}
	if n.toPeers != nil {
		n.toPeers.CloseIdleConnections()
	}

	n.removeAPIFiles()
	if n.server != nil {
		// This ends the requests that were waiting for a start that has failed. Its only error is the listener's, which is closed next.
		_ = n.server.Close()
	}
	if n.listener != nil {
		if err := n.listener.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}

	if n.meshHost != nil {
		errs = append(errs, n.meshHost.Close())
	}
	if n.stopTracer != nil {
		n.stopTracer()
	}
	return errors.Join(errs...)
}
