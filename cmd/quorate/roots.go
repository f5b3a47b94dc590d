package main

// The image has no certificate authorities, and neither has a minimal system. There, and only there,
// the program trusts Mozilla's, in the version that go.mod pins.
import _ "golang.org/x/crypto/x509roots/fallback"
