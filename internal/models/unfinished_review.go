package models

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file keeps the records of unfinished fetches in step with the jobs and the placement. A copy that the placement no longer asks for
// loses its files here, whether it was running, had failed, or was cancelled while this node was off.

const (
	reviewAwaitedEvery = 3 * time.Second // how often the placement is read while a copy waits for its next attempt
	reviewOthersEvery  = time.Minute
)

// noteBegun records that a job begins to download. brought are the blobs of which the engine has nothing.
func (m *Models) noteBegun(j *job, brought []string) {
	m.recordAttempt(j, func(u *unfinishedFetch) { u.bring(brought) })
}

// noteEnded records the result of a job. wasStopped says that err is only the reason for its cancellation.
func (m *Models) noteEnded(j *job, err error, wasStopped bool) {
	// An engine that pulls by itself looks after its own files.
	if err == nil || errors.Is(err, errDeleted) || j.enginePull != nil {
		m.unfinished.update(j.target, forgetFetch)
		return
	}

	m.mu.Lock()
	last := m.transfer(j)
	m.mu.Unlock()

	// The error of a user's own pull goes to that user, and nobody tries again.
	m.recordAttempt(j, func(u *unfinishedFetch) {
		u.Failure = ""
		if u.Fate == awaited && !wasStopped {
			u.Failure = reasonText(err.Error())
			u.Last = last
		}
	})
}

func (m *Models) recordAttempt(j *job, change func(*unfinishedFetch)) {
	m.mu.Lock()
	isPlanned := j.isPlanned
	version := j.version
	m.mu.Unlock()

	m.unfinished.update(j.target, func(u *unfinishedFetch) {
		u.Name = j.request.Name
		u.Digest = j.digest
		u.Version = version
		u.At = time.Now()
		u.Fate = resumable
		if isPlanned {
			u.Fate = awaited
		}
		change(u)
	})
}

// idleFetches returns the unfinished fetches on which no job is working.
func (m *Models) idleFetches() []unfinishedFetch {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.idleFetchesLocked()
}

func (m *Models) idleFetchesLocked() []unfinishedFetch {
	return slices.DeleteFunc(m.unfinished.all(), func(u unfinishedFetch) bool { return m.jobs[u.target()] != nil })
}

// keepReviewing reviews the unfinished fetches, and deletes the files of abandoned ones, until ctx ends.
func (m *Models) keepReviewing(ctx context.Context) {
	for {
		for _, u := range m.idleFetches() {
			m.review(u)
		}
		if err := m.discardAbandoned(ctx); err != nil {
			m.deps.Log.Debug("cannot delete all files of a stopped copy", "err", err)
		}

		var again <-chan time.Time
		left := m.idleFetches()
		if slices.ContainsFunc(left, func(u unfinishedFetch) bool { return u.Fate == awaited }) {
			again = time.After(reviewAwaitedEvery)
		} else if len(left) > 0 {
			again = time.After(reviewOthersEvery)
		}

		select {
		case <-ctx.Done():
			return
		case <-m.unfinished.changed:
		case <-again:
		}
	}
}

// review decides what becomes of an unfinished fetch on which no job is working.
func (m *Models) review(u unfinishedFetch) {
	// After a restart, the State may still be older than the placement that asked for the copy.
	state := m.deps.State()
	if u.Fate == abandoned || state.Version < u.Version {
		return
	}

	desired, isDesired := state.DesiredModel(u.Name)
	isDesired = isDesired && desired.Digest == u.Digest
	isNeedless := isDesired && m.deps.Planner.IsNeedless(desired, m.deps.Self)
	isCalledOff := !isDesired || (isNeedless && desired.Version > u.Version)

	switch {
	case m.deps.View().Holds(m.deps.Self, u.Name, u.Digest):
		m.unfinished.updateIfSame(u, forgetFetch)
	case time.Since(u.At) > keepPaused:
		m.setFate(u, abandoned)
	case u.Fate == awaited && isCalledOff:
		m.callOff(u)
	case isNeedless && u.Failure != "":
		// Another node has taken this one's place. The files stay, because that copy may fail too.
		m.setFate(u, u.Fate)
	default:
		return
	}
	m.publishSoon()
}

// callOff ends a fetch for good, and returns what becomes of its files. They are deleted only if an online node has the model.
// Otherwise they are a download that may have taken hours, or all that is left of somebody's own model.
func (m *Models) callOff(u unfinishedFetch) fate {
	isOffline := func(r cluster.Replica) bool { return r.Node.Condition == cluster.Dead }
	online := slices.DeleteFunc(slices.Clone(m.deps.View().Replicas(u.target().name)), isOffline)
	next := resumable
	if hasVersion(online, u.Digest) {
		next = abandoned
	}
	m.setFate(u, next)
	return next
}

// setFate sets what becomes of the files of a fetch, and stops reporting its failure.
func (m *Models) setFate(seen unfinishedFetch, next fate) {
	m.unfinished.updateIfSame(seen, func(u *unfinishedFetch) {
		u.Fate = next
		u.Failure = ""
	})
}

// pausedModels returns the digests of the models whose downloads may yet be resumed.
func (m *Models) pausedModels(now time.Time) map[string]bool {
	models := map[string]bool{}
	for _, u := range m.unfinished.all() {
		if u.Fate != abandoned && now.Sub(u.At) <= keepPaused {
			models[u.Digest] = true
		}
	}
	return models
}
