// Package floating tests floating addresses on a lab, with a router between the client and the hosts.
package floating
