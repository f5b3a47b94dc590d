// Package console serves the pages on which people look into stores and fix what is stuck.
//
// access.go decides who a visitor is. A page is a function of a visit: it asks the cluster through
// package client, and returns what its template in pages/ reads. words.go and search.go understand
// the search box, command.go builds the equivalent command line, and actions.go has every action
// that changes something. All pages lie side by side and link to one another by relative addresses,
// so a proxy may serve them under any path. console.js loads the same pages again to keep them
// live. Package site has the header and the style that they share with the leadership page.
//
// The invariant: the console reads and changes the cluster only through a connection that has the
// visitor's rights.
package console
