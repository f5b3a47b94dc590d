package main

// The container image has no root certificates, nor does a minimal system. Only on such a system, the program
// trusts Mozilla's roots, in the version that go.mod pins.
import _ "golang.org/x/crypto/x509roots/fallback"
