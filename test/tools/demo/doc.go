// Package demo contains the script of "make demo" and its runner. Its only Go code is their tests.
package demo
