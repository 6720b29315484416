// Package notify tests notifications with netctl and a real daemon. It contains only tests.
package notify
