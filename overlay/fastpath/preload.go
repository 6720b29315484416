package fastpath

import "shoal/overlay/bpffs"

// preloadState is the progress of Preload.
type preloadState int

const (
	preloadNotStarted preloadState = iota
	preloadRunning
	preloadDone
)

// NeedsPreload reports whether no program is attached, and Apply would first have to load the programs for d. The
// kernel's verifier needs about 200 ms of CPU time for them, and far more on a small machine. All traffic uses the slow
// path meanwhile, so the caller can postpone Apply until Preload has returned.
func (dp *Datapath) NeedsPreload(d Desired) bool {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	return dp.preload == preloadRunning ||
		dp.preload == preloadNotStarted && dp.maps == nil && needsPrograms(d) && !bpffs.Mounted(dp.cfg.Dir)
}

// Preload creates the maps and loads the programs for d, once. It attaches nothing, and does not block the other
// methods, which change nothing meanwhile. The next Apply reports any error. Close must not be called concurrently.
func (dp *Datapath) Preload(d Desired) {
	dp.mu.Lock()
	if dp.preload != preloadNotStarted || dp.maps != nil {
		dp.mu.Unlock()
		return
	}
	dp.preload = preloadRunning
	dp.mu.Unlock()

	loader := New(dp.cfg)
	loader.silentNodes = dp.silentNodes
	_, hooks, _ := loader.plan(d, true) // Apply repeats what has failed
	for _, h := range hooks {
		_, _ = loader.load(loader.configFor(h, loader.host)) // as above
	}

	dp.mu.Lock()
	defer dp.mu.Unlock()
	dp.loaded, dp.preload = loader.loaded, preloadDone
}

// hasNoPrograms reports whether neither this process nor a previous process can have attached a program.
func (dp *Datapath) hasNoPrograms() bool {
	return dp.maps == nil && (dp.preload == preloadRunning || !bpffs.Mounted(dp.cfg.Dir))
}
