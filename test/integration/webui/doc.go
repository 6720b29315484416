// Package webui tests the web UI in Chromium against a lab cluster. The browser steps are in cmd/netctl/ui/web/test.
package webui
