package main

import (
	"net/http"
	"testing"
	"time"
)

func TestPullAndPlaceMeanTheModelOfAnAlias(t *testing.T) {
	simulateLibrary(t, func(l *library) {
		l.publish("chat", 1)
		l.publish("m", 2)
		l.addAsUser(l.a, "mine", 3)
		command(l.t, l.a, "config set schedule.aliases.chat m", 0)
		command(l.t, l.a, "config set schedule.aliases.work mine", 0)
		time.Sleep(10 * time.Second)

		command(l.t, l.a, "pull chat", 0)
		command(l.t, l.a, "place chat --replicas all", 0, "m:latest will be placed on all nodes")
		wantStatus(l.t, l.a.Ask("GET", "/api/v1/models/chat/fit", ""), http.StatusOK, `"m:latest"`)
		wantStatus(l.t, l.a.Ask("GET", "/api/v1/models/chat", ""), http.StatusNotFound, "is an alias")

		// An alias deletes no replica, and replaces no model that may be a user's own work.
		command(l.t, l.a, "place chat --remove a", 1, "is an alias")
		command(l.t, l.a, "pull work", 0)
		command(l.t, l.a, "pull work --replicas 2", 1, "is an alias")
	})
}
