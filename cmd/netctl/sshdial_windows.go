package main

// sshSocketDir returns "", because ssh cannot share connections on Windows.
func sshSocketDir() string { return "" }
