package main

import (
	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// thisHost returns this machine, for commands that look for its installation. That works even if the user's account is unknown.
func thisHost() setup.Host {
	host, _ := setup.ThisHost(version)
	return host
}

// thisService returns the service of this machine, installed or not.
func thisService() service.Service { return thisHost().Services.Node() }

// connectService returns the service that runs connect on this machine, installed or not.
func connectService() service.Service { return thisHost().Services.Connect() }

// asAdministrator says how to run a command that changes this machine's installation.
func asAdministrator(command string) string { return thisHost().AsAdministrator(command) }

// selfIn returns the node that has sent a status, or an empty one if it does not list itself.
func selfIn(status api.Status) *cluster.Node { return setup.SelfIn(status) }
