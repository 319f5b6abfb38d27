//! Compiles seccomp rules to classic BPF, for the agent's own architecture.
//!
//! The `seccompiler` crate has one action for all rules of a filter, whereas Docker's profiles have
//! one for each rule.

use libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_JEQ, BPF_JGE, BPF_JGT, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
use serde::Deserialize;

/// The agent's architecture as Docker names it, and the kernel's `AUDIT_ARCH_*` value for it.
pub(super) const ARCHITECTURE: Option<(&str, u32)> = if cfg!(target_arch = "x86_64") {
    Some(("amd64", 0xc000_003e))
} else if cfg!(target_arch = "aarch64") {
    Some(("arm64", 0xc000_00b7))
} else {
    None
};

/// Offsets in the kernel's `struct seccomp_data`. Both architectures are little-endian.
const NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;
const ARGUMENTS_OFFSET: u32 = 16;

/// System calls from this number on belong to the x32 ABI, which no rule describes.
pub(super) const FIRST_FOREIGN_NUMBER: u32 = 0x4000_0000;

/// The kernel's limit.
const MAX_INSTRUCTIONS: usize = 4096;

/// A comparison of a 64-bit argument.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) enum Operator {
    #[serde(rename = "SCMP_CMP_EQ")]
    Equal,
    #[serde(rename = "SCMP_CMP_NE")]
    NotEqual,
    #[serde(rename = "SCMP_CMP_LT")]
    Less,
    #[serde(rename = "SCMP_CMP_LE")]
    LessOrEqual,
    #[serde(rename = "SCMP_CMP_GT")]
    Greater,
    #[serde(rename = "SCMP_CMP_GE")]
    GreaterOrEqual,
    /// The argument, masked with `value`, equals `value_two`.
    #[serde(rename = "SCMP_CMP_MASKED_EQ")]
    MaskedEqual,
}

/// A condition on an argument, as a profile writes it.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Condition {
    /// From 0 to 5.
    pub index: u8,
    pub value: u64,
    #[serde(default)]
    pub value_two: u64,
    pub op: Operator,
}

/// The action for a system call whose arguments meet all conditions, of which there are at most six.
pub(super) struct Rule {
    pub number: u32,
    pub conditions: Vec<Condition>,
    pub action: u32,
}

/// The kernel's `struct sock_filter`: the operation, the instructions to skip if a comparison is
/// true and if it is false, and the operand.
#[derive(Clone, Copy)]
pub(super) struct Instruction(u32, u8, u8, u32);

fn load(offset: u32) -> Instruction {
    Instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0, offset)
}

fn jump(comparison: u32, operand: u32, if_true: u8, if_false: u8) -> Instruction {
    Instruction(BPF_JMP | comparison, if_true, if_false, operand)
}

fn finish(action: u32) -> Instruction {
    Instruction(BPF_RET, 0, 0, action)
}

/// Returns code that continues after itself if the condition holds, and otherwise skips `rest`
/// further instructions.
fn compare(condition: &Condition, rest: u8) -> Vec<Instruction> {
    use Operator::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, MaskedEqual, NotEqual};
    let halves = |it: u64| ((it >> 32) as u32, it as u32);
    let offset = ARGUMENTS_OFFSET + 8 * u32::from(condition.index);
    let (load_high, load_low) = (load(offset + 4), load(offset));
    let (high, low) = halves(condition.value);
    // A negated comparison is its opposite with the exits swapped.
    let (yes, no) = match condition.op {
        NotEqual | Less | LessOrEqual => (rest, 0),
        Equal | Greater | GreaterOrEqual | MaskedEqual => (0, rest),
    };
    let ordered = |comparison| {
        vec![
            load_high,
            jump(BPF_JGT, high, yes + 3, 0),
            jump(BPF_JEQ, high, 0, no + 2),
            load_low,
            jump(comparison, low, yes, no),
        ]
    };
    match condition.op {
        Greater | LessOrEqual => ordered(BPF_JGT),
        GreaterOrEqual | Less => ordered(BPF_JGE),
        Equal | NotEqual => vec![
            load_high,
            jump(BPF_JEQ, high, 0, no + 2),
            load_low,
            jump(BPF_JEQ, low, yes, no),
        ],
        MaskedEqual => {
            let mask = |bits| Instruction(BPF_ALU | BPF_AND, 0, 0, bits);
            let expected = halves(condition.value_two & condition.value);
            vec![
                load_high,
                mask(high),
                jump(BPF_JEQ, expected.0, 0, no + 3),
                load_low,
                mask(low),
                jump(BPF_JEQ, expected.1, yes, no),
            ]
        }
    }
}

/// Compiles a filter in which the first matching rule decides. Calls from `first_unknown` on fail
/// with `ENOSYS`, and calls of other architectures kill the process.
pub(super) fn compile(
    rules: &[Rule],
    default_action: u32,
    first_unknown: u32,
) -> Result<Vec<Instruction>, String> {
    let (_, architecture) = ARCHITECTURE.ok_or("seccomp needs an x86-64 or AArch64 agent")?;
    let mut program = vec![
        load(ARCHITECTURE_OFFSET),
        jump(BPF_JEQ, architecture, 1, 0),
        finish(libc::SECCOMP_RET_KILL_PROCESS),
        load(NUMBER_OFFSET),
        jump(BPF_JGE, first_unknown, 0, 1),
        finish(libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32),
    ];
    for rule in rules {
        let mut body = vec![finish(rule.action)];
        for condition in &rule.conditions {
            body.splice(..0, compare(condition, body.len() as u8));
        }
        if !rule.conditions.is_empty() {
            body.push(load(NUMBER_OFFSET));
        }
        program.push(jump(BPF_JEQ, rule.number, 0, body.len() as u8));
        program.append(&mut body);
    }
    program.push(finish(default_action));
    if program.len() <= MAX_INSTRUCTIONS {
        Ok(program)
    } else {
        Err(format!(
            "it needs more than the kernel's {MAX_INSTRUCTIONS} instructions; remove rules"
        ))
    }
}

/// Encodes a filter for the shim.
pub(super) fn encode(program: &[Instruction]) -> String {
    let encode = |Instruction(code, yes, no, operand): &Instruction| {
        format!("{code:04x}{yes:02x}{no:02x}{operand:08x}")
    };
    program.iter().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Installs the rules in a new thread, and returns the `errno` of `getppid` with each pair of
    /// arguments, or 0.
    fn run(rules: &[Rule], calls: &[[u64; 2]]) -> Vec<i32> {
        let program = compile(rules, libc::SECCOMP_RET_ALLOW, FIRST_FOREIGN_NUMBER);
        let convert = |Instruction(code, jt, jf, k): Instruction| {
            let code = code as u16;
            libc::sock_filter { code, jt, jf, k }
        };
        let mut filter: Vec<_> = program
            .expect("compiles")
            .into_iter()
            .map(convert)
            .collect();
        // SAFETY: the filter outlives the call that copies it, and `getppid` ignores its arguments.
        let filtered = move || unsafe {
            let program = libc::sock_fprog {
                len: filter.len() as u16,
                filter: filter.as_mut_ptr(),
            };
            assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
            assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, 2_u64, &program), 0);
            let call = |it: &[u64; 2]| match libc::syscall(libc::SYS_getppid, it[0], it[1]) {
                -1 => *libc::__errno_location(),
                _ => 0,
            };
            calls.iter().map(call).collect()
        };
        std::thread::scope(|scope| scope.spawn(filtered).join().expect("no panic"))
    }

    fn rule(conditions: Vec<Condition>, errno: u32) -> Rule {
        Rule {
            number: libc::SYS_getppid as u32,
            conditions,
            action: libc::SECCOMP_RET_ERRNO | errno,
        }
    }

    #[test]
    fn the_kernel_compares_all_64_bits() {
        const VALUE: u64 = 5 << 32 | 5;
        type Oracle = fn(u64) -> bool;
        let operators: [(Operator, Oracle); 7] = [
            (Operator::Equal, |it| it == VALUE),
            (Operator::NotEqual, |it| it != VALUE),
            (Operator::Less, |it| it < VALUE),
            (Operator::LessOrEqual, |it| it <= VALUE),
            (Operator::Greater, |it| it > VALUE),
            (Operator::GreaterOrEqual, |it| it >= VALUE),
            (Operator::MaskedEqual, |it| it & VALUE == 4 << 32 | 5),
        ];
        let values = (4..8).flat_map(|high| (4..8).map(move |low| high << 32 | low));
        let calls: Vec<[u64; 2]> = values.flat_map(|it| [[0, it], [1, it]]).collect();
        for (op, holds) in operators {
            let second = Condition {
                index: 1,
                value: VALUE,
                value_two: 4 << 32 | 5,
                op,
            };
            let first = Condition {
                index: 0,
                value: 1,
                value_two: 0,
                op: Operator::Equal,
            };
            let expected = |it: &[u64; 2]| if it[0] == 1 && holds(it[1]) { 7 } else { 9 };
            let expected: Vec<i32> = calls.iter().map(expected).collect();
            for conditions in [vec![first, second], vec![second, first]] {
                let rules = [rule(conditions, 7), rule(Vec::new(), 9)];
                assert_eq!(run(&rules, &calls), expected, "{op:?}");
            }
        }
    }
}
