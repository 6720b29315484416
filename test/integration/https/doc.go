// Package https tests the built-in HTTPS proxy and its certificates on a lab, with Pebble as the ACME server.
package https
