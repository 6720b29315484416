// Package dockerapi implements the cluster routes of the Docker Engine API: swarm, nodes, services, tasks, networks,
// secrets, configs, cluster volumes and their events. It also serves Shoal's routes for users, stack checks and the
// overview. Reads use the local copy of the cluster state. A write is decoded, validated and proposed as one
// transaction.
//
// The package never schedules tasks or touches the kernel or a container, and it persists nothing outside the store. It
// keeps the overview in memory: a goroutine follows the store and caches the rows for the clients of GET
// /shoal/overview.
package dockerapi
