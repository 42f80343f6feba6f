import FleetDispatcher
import FleetHTTP
import FleetProfiler
import FleetWorker

/// The pages of the admin listener for `gaia profile`.
package enum ProfilePages {
    package static let cpuPath = "profile/cpu"
    package static let memoryPath = "profile/memory"
    package static let tasksPath = "profile/tasks"

    /// All pages, for a process with a worker, a dispatcher or both.
    package static func all(worker: Worker? = nil, dispatcher: Dispatcher? = nil) -> [AdminPage] {
        [
            AdminPage(cpuPath) { query in await cpu(query) },
            AdminPage(memoryPath) { _ in try document(MemorySnapshot.take()) },
            AdminPage(tasksPath) { _ in
                try document(
                    ProcessTasks(worker: worker?.tasks, dispatcher: dispatcher?.tasks, threads: ProcessThread.all()))
            },
        ]
    }

    /// HTTP headers that say how complete a profile is.
    package enum Header {
        package static let dropped = "Gaia-Profile-Dropped"
        package static let threads = "Gaia-Profile-Threads"
        package static let unsampledThreads = "Gaia-Profile-Deaf-Threads"
    }

    private static func cpu(_ query: [String: String]) async -> AdminPage.Answer {
        do throws(ProfileError) {
            let profile = try await CPUProfiler.take(try request(query))
            return AdminPage.Answer(
                headers: [
                    (Header.dropped, "\(profile.dropped)"), (Header.threads, "\(profile.threads)"),
                    (Header.unsampledThreads, "\(profile.unsampledThreads)"),
                ], text: profile.folded)
        } catch {
            let status =
                switch error {
                case .outOfRange, .unknown: 400
                case .busy: 409
                case .refused, .cancelled: 503
                }
            return AdminPage.Answer(status: status, text: "\(error)\n")
        }
    }

    private static func request(_ query: [String: String]) throws(ProfileError) -> CPUProfile.Request {
        if let name = query.keys.sorted().first(where: { !["seconds", "hertz"].contains($0) }) { throw .unknown(name) }
        // -1 is outside every range, so text that is not a number is rejected below.
        func number(_ name: String) -> Int? { query[name].map { Int($0) ?? -1 } }
        return try CPUProfile.Request(
            seconds: number("seconds") ?? CPUProfile.Request.secondsDefault,
            hertz: number("hertz") ?? CPUProfile.Request.hertzDefault)
    }

    private static func document(_ value: some Encodable) throws -> AdminPage.Answer {
        AdminPage.Answer(contentType: "application/json", text: "\(try Terminal.json(value))\n")
    }
}

/// The running jobs, queues and threads of a process.
package struct ProcessTasks: Codable {
    package let worker: WorkerTasks?
    package let dispatcher: DispatcherTasks?
    package let threads: [ProcessThread]
}
