package main

import "strings"

// The output of a test that hangs is printed when its package's time is up.
func Example_hangingTest() {
	newCounter().read(strings.NewReader(`
{"Action":"output","Package":"p","Test":"TestQuick","Output":"quick\n"}
{"Action":"pass","Package":"p","Test":"TestQuick"}
{"Action":"output","Package":"p","Test":"TestHangs","Output":"goroutine 1\n"}
{"Action":"output","Package":"p","Output":"FAIL p\n"}
{"Action":"fail","Package":"p"}
`))
	// Output:
	// FAIL p
	// goroutine 1
}
