// Package upgrade tests rolling upgrades from released versions under load, and opens the state directories that each
// release wrote. It has no code outside its tests.
package upgrade
