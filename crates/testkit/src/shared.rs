//! Fixtures that the tests of one module share because their start takes long.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Fixture that is created for the first test that needs it. It is dropped with its last user, unlike the
/// value of a `static`. It therefore survives a test only if another test already waits for it, which is why
/// `tests/run.sh` gives the tests of each fixture a process with two threads.
pub struct SharedFixture<T> {
    current: Mutex<Weak<T>>,
    lock: Mutex<()>,
    create: fn() -> T,
}

/// Exclusive access of one test to the fixture.
pub struct FixtureGuard<T> {
    // Declared before `fixture`: a waiting test already holds the fixture when this test releases it.
    _lock: MutexGuard<'static, ()>,
    fixture: Arc<T>,
}

impl<T> SharedFixture<T> {
    pub const fn new(create: fn() -> T) -> SharedFixture<T> {
        SharedFixture { current: Mutex::new(Weak::new()), lock: Mutex::new(()), create }
    }

    /// Waits for exclusive access. A failed test does not block others, because each test uses its own names.
    pub fn lock(&'static self) -> FixtureGuard<T> {
        let fixture = self.get();
        FixtureGuard { _lock: self.lock.lock().unwrap_or_else(PoisonError::into_inner), fixture }
    }

    fn get(&self) -> Arc<T> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.upgrade().unwrap_or_else(|| {
            let fixture = Arc::new((self.create)());
            *current = Arc::downgrade(&fixture);
            fixture
        })
    }
}

impl<T> std::ops::Deref for FixtureGuard<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.fixture
    }
}
