// Package demo holds the script of "make demo" and its runner. It has no Go code but their tests.
package demo
