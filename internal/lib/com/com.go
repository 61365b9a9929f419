// Package com prepares a goroutine for calls of Windows' Component Object Model. It is empty on other systems.
package com
