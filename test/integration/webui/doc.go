// Package webui drives the page of netctl ui in Chromium, against a lab. The steps are in cmd/netctl/ui/web/test.
package webui
