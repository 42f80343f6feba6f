import BrowserPool
import DevTools
import Foundation
import Glibc
import TestSupport
import Testing

extension Browsers {
    /// An extension that marks every page, and whose service worker sends a request to a server.
    private static func makeExtension(in directory: String, asking url: String) throws {
        let files = [
            "manifest.json": """
            {"manifest_version": 3, "name": "mark", "version": "1", "host_permissions": ["<all_urls>"],
             "background": {"service_worker": "background.js"},
             "content_scripts": [{"matches": ["<all_urls>"], "js": ["mark.js"], "run_at": "document_start"}]}
            """,
            "mark.js": "document.documentElement.setAttribute('data-mark', 'made')",
            "background.js": "fetch('\(url)/background').catch(() => 0)",
        ]
        guard chmod(directory, 0o755) == 0 else { throw ServerFailure("chmod: \(errno)") }
        for (name, text) in files {
            try text.write(toFile: "\(directory)/\(name)", atomically: false, encoding: .utf8)
        }
    }

    @Test("A configured extension works in every job's pages, and its service worker cannot reach the network", .long)
    func extensions() async throws {
        try await PageServer.with { _ in
            .page("<title>page</title>")
        } _: { server in
            try await Self.withParent { directory in
                try Self.makeExtension(in: directory, asking: server.url)
                try await Self.withPool {
                    $0.extensions = [directory]
                    $0.warmTabs = 0
                } _: { pool in
                    for _ in 0..<2 {
                        try await pool.withTab { tab in
                            try await tab.open(server.url)
                            #expect(try await tab.value("document.documentElement.dataset.mark") == "made")
                        }
                    }
                }
            }
            #expect(!server.requests.contains { $0.path == "/background" })
        }
    }

    @Test("An extension that the browser refuses is named in the error", .long)
    func brokenExtension() async throws {
        try await Self.withParent { directory in
            try "{".write(toFile: "\(directory)/manifest.json", atomically: false, encoding: .utf8)
            try await Self.withPool {
                $0.extensions = [directory]
            } _: { pool in
                let error = await #expect(throws: BrowserPoolError.self) { try await pool.works() }
                #expect(
                    error?.message.contains("browser.extensions: \(directory)") == true, "\(String(describing: error))")
            }
        }
    }
}
