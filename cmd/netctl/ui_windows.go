package main

// readInBackground has nothing to do: Windows stops no process for reading its console.
func readInBackground() {}
