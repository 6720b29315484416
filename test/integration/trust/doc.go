// Package trust tests Docker Content Trust with Debian's Notary server and registry.
package trust
