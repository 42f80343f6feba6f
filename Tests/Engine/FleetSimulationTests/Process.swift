/// A simulated process. It can be paused, and can crash and restart without its memory.
class Process {
    unowned let world: World
    let name: String
    /// Increases with each crash. Events for an earlier life are dropped.
    private(set) var life = 0
    private(set) var isUp = false
    private(set) var isPaused = false
    private var resumedAt: Int64?
    private var deferred: [EventQueue.Event] = []

    init(_ world: World, name: String) {
        self.world = world
        self.name = name
    }

    /// Starts with an empty memory.
    func start() { isUp = true }

    /// Clears the memory.
    func forget() {}

    /// The server or the network has closed a session of this process.
    func sessionLost(_ session: Int) {}

    /// Dies at once, as by SIGKILL.
    ///
    /// - Parameter pause: the time until it restarts.
    final func crash(restartAfter pause: Int64) {
        guard isUp else { return }
        world.note(.crashed, self)
        end(restartAfter: pause)
    }

    /// Ends the process. Broker and database release its messages and locks.
    final func end(restartAfter pause: Int64) {
        isUp = false
        isPaused = false
        life += 1
        deferred = []
        forget()
        world.database.forget(self)
        world.broker.forget(self)
        world.after(max(pause, 50), nil) { [self] in
            if !isUp { start() }
        }
    }

    /// Pauses the process, as by SIGSTOP. Its connections stay open.
    final func pause(for length: Int64) {
        guard isUp, !isPaused else { return }
        isPaused = true
        world.note(.paused, self)
        let life = life
        world.after(length, nil) { [self] in
            if self.life == life { resume() }
        }
    }

    private func resume() {
        isPaused = false
        resumedAt = world.now
        world.note(.continued, self)
        for event in deferred { world.reinsert(event) }
        deferred = []
    }

    /// Whether it was paused during this time.
    final func wasPaused(within span: Int64) -> Bool { isPaused || resumedAt.map { world.now - $0 <= span } ?? false }

    /// Called when the world has ended. Clears references that would keep the process in memory.
    final func discard() {
        deferred = []
        forget()
    }

    func postpone(_ event: EventQueue.Event) { deferred.append(event) }

    /// Does something after a delay, unless the process dies before.
    final func after(_ delay: Int64, _ action: @escaping () -> Void) { world.after(delay, self, action) }

    /// Tries something again after a jittered pause, which grows with the number of failures as in `RetryLoop`.
    final func retryAfterPause(
        failures: Int = 0, initial: Int64 = 50, cap: Int64 = 500, _ attempt: @escaping () -> Void
    ) {
        let ceiling = min(initial << Int64(min(max(failures - 1, 0), 6)), cap)
        after(world.draw(max(ceiling / 2, 1)...max(ceiling, 1)), attempt)
    }
}
