import CLinux
import Glibc

/// What is sent to the fork server to start one program. Closes the process's ends of the pipes when it is released.
final class LaunchRequest {
    enum Outcome { case sent, later, serverGone }

    let ticket: UInt64
    /// Our ends. The ``Run`` closes them.
    let control: Int32
    let output: Int32
    let error: Int32

    private let theirs: [gaia_job_descriptor: Int32]
    private let command: ProcessCommand

    /// Creates the pipes and sockets. Nil if descriptors or memory ran out; the reason is in `errno`.
    init?(_ ticket: UInt64, _ command: ProcessCommand, watch: Duration) {
        var opened: [Int32] = []
        func pair(_ make: (UnsafeMutablePointer<Int32>) -> Int32) -> (ours: Int32, theirs: Int32)? {
            var ends: [Int32] = [-1, -1]
            guard make(&ends) == 0 else { return nil }
            opened += ends
            return (ends[0], ends[1])
        }
        func file(_ number: Int32) -> Int32? {
            guard number >= 0 else { return nil }
            opened.append(number)
            return number
        }
        guard let control = pair(gaia_control_pair), let output = pair(gaia_pipe), let error = pair(gaia_pipe),
            // Only the reading ends. The program's own ends stay blocking, as programs expect.
            fcntl(output.ours, F_SETFL, O_NONBLOCK) == 0, fcntl(error.ours, F_SETFL, O_NONBLOCK) == 0,
            // A program with a user of its own could not open /dev/stdout. Only processes that can trace it reach these pipes.
            fchmod(output.theirs, 0o622) == 0, fchmod(error.theirs, 0o622) == 0,
            let request = file(JobRequest.file(command, watch: watch)),
            let input = file(Self.input(of: command)),
            let written = command.channel == nil ? output.theirs : file(fcntl(input, F_DUPFD_CLOEXEC, 0))
        else {
            let reason = errno
            for number in opened { close(number) }
            errno = reason
            return nil
        }
        // With a channel nobody writes to the output pipe, so close its other end now.
        if written != output.theirs { close(output.theirs) }
        self.ticket = ticket
        self.command = command
        (self.control, self.output, self.error) = (control.ours, output.ours, error.ours)
        theirs = [
            GAIA_JOB_FD_CONTROL: control.theirs, GAIA_JOB_FD_REQUEST: request, GAIA_JOB_FD_INPUT: input,
            GAIA_JOB_FD_OUTPUT: written, GAIA_JOB_FD_ERROR: error.theirs,
        ]
    }

    private static func input(of command: ProcessCommand) -> Int32 {
        if let channel = command.channel { return channel.take() }
        guard let bytes = command.input else { return open("/dev/null", O_RDONLY | O_CLOEXEC) }
        return bytes.withUnsafeBytes { gaia_memory_file($0.baseAddress, $0.count) }
    }

    deinit { for number in theirs.values { close(number) } }

    /// - Parameter root: the directory for a command that names none.
    func send(_ socket: Int32, root: Int32) -> Outcome {
        var numbers = [Int32](repeating: -1, count: Int(GAIA_JOB_FD_COUNT.rawValue))
        for (index, number) in theirs { numbers[Int(index.rawValue)] = number }
        numbers[Int(GAIA_JOB_FD_EXECUTABLE.rawValue)] = command.executable.descriptor.number
        numbers[Int(GAIA_JOB_FD_DIRECTORY.rawValue)] = command.directory?.descriptor.number ?? root
        numbers[Int(GAIA_JOB_FD_RULES.rawValue)] = command.files?.descriptor.number ?? root
        if gaia_fork_server_submit(socket, numbers) == 0 { return .sent }
        // ETOOMANYREFS: the kernel allows no more descriptors in transit at the moment.
        return errno == EAGAIN || errno == ETOOMANYREFS ? .later : .serverGone
    }
}
