// Package upgrade tests rolling upgrades from every released version to this version, under load. It has no code
// outside its tests.
package upgrade
