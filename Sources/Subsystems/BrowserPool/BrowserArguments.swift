import Glibc

/// The command line of a browser.
enum BrowserArguments {
    /// A proxy address where nothing listens, for traffic that belongs to no tab. Each tab has its own listener.
    private static let unusedProxy = "socks5://127.0.0.1:1"

    /// The space in /dev/shm that pages need. Containers often have less.
    private static let sharedMemoryBytesMin: UInt = 512 << 20

    static func list(_ settings: BrowserPoolSettings, executable: String, profile: String) -> [String] {
        var arguments = network + disabledFeatures + rendering
        if !BrowserExecutable.isShell(executable) {
            // The headless shell keeps all frames of a page in one process. Otherwise a page's session would not reach those of other sites.
            arguments += ["--headless=new", "--no-startup-window", "--disable-site-isolation-trials"]
        }
        if settings.extensions.isEmpty {
            arguments.append("--disable-extensions")
        } else {
            // Extensions are loaded over the pipe. The second option allows no others.
            let directories = settings.extensions.joined(separator: ",")
            arguments += ["--enable-unsafe-extension-debugging", "--disable-extensions-except=\(directories)"]
        }
        if settings.sandbox == .off { arguments.append("--no-sandbox") }
        if !hasSharedMemory { arguments.append("--disable-dev-shm-usage") }
        return arguments + [
            "--remote-debugging-pipe", "--user-data-dir=\(profile)",
            "--window-size=1280,720",
        ]
    }

    /// Every connection goes through a listener, or fails.
    private static let network = [
        "--proxy-server=\(unusedProxy)",
        // Without this, the browser connects to local addresses directly.
        "--proxy-bypass-list=<-loopback>",
        // The listener resolves names. The browser itself must not.
        "--host-resolver-rules=MAP * ~NOTFOUND , EXCLUDE 127.0.0.1",
        // UDP would bypass the proxy.
        "--disable-quic",
        "--webrtc-ip-handling-policy=disable_non_proxied_udp",
        "--force-webrtc-ip-handling-policy=disable_non_proxied_udp",
        "--no-pings", "--disable-background-networking", "--disable-domain-reliability", "--disable-component-update",
        "--disable-sync", "--disable-client-side-phishing-detection",
    ]

    /// Disables everything that is meant for a human user.
    private static let disabledFeatures = [
        "--no-first-run", "--no-default-browser-check", "--disable-default-apps", "--disable-breakpad",
        "--disable-crash-reporter", "--disable-gpu", "--mute-audio", "--noerrdialogs", "--disable-hang-monitor",
        "--disable-prompt-on-repost", "--password-store=basic", "--disable-search-engine-choice-screen",
        "--disable-component-extensions-with-background-pages", "--disable-logging", "--log-level=3",
        // Pages of one site share a process within a browser context: always, not only when memory is low. Pages of different
        // contexts never share one.
        "--process-per-site", "--renderer-process-limit=4",
        "--disable-features=SpareRendererForSitePerProcess,BackForwardCache,Translate,MediaRouter,OptimizationHints,"
            + "DialMediaRouteProvider,AcceptCHFrame,GlobalMediaControls",
    ]

    /// Makes pages look and run the same on every machine, visible or not.
    private static let rendering = [
        "--disable-background-timer-throttling", "--disable-backgrounding-occluded-windows",
        "--disable-renderer-backgrounding", "--font-render-hinting=none", "--force-color-profile=srgb",
        "--hide-scrollbars",
    ]

    static func environment(profile: String) -> [String: String] {
        [
            "HOME": profile, "TMPDIR": profile, "PATH": "/usr/bin:/bin", "LANG": "C.UTF-8",
            // There is no D-Bus, so the browser must not look for it.
            "DBUS_SESSION_BUS_ADDRESS": "disabled:", "DBUS_SYSTEM_BUS_ADDRESS": "disabled:",
        ]
    }

    private static var hasSharedMemory: Bool {
        var status = statvfs()
        guard statvfs("/dev/shm", &status) == 0 else { return false }
        return status.f_bavail * status.f_frsize >= sharedMemoryBytesMin
    }
}
